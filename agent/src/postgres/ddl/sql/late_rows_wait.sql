-- Has a schema change of another node left rows that are to be sent or compared? Reads only.
SELECT EXISTS (SELECT FROM pgaa.schema_changed_table) OR EXISTS (SELECT FROM pgaa.schema_late_row)
