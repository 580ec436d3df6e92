-- Have late rows left something to do, or to report behind the number $1 in pgaa.repairs? Reads only.
SELECT EXISTS (SELECT FROM pgaa.late_change) OR EXISTS (SELECT FROM pgaa.schema_changed_table)
    OR EXISTS (SELECT FROM pgaa.schema_late_row) OR EXISTS (SELECT FROM pgaa.repairs AS r WHERE r.id > $1)
