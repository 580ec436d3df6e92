-- Writes late rows once more, where there are any. Returns how many.
SELECT pgaa.send_late_rows() WHERE EXISTS (SELECT FROM pgaa.schema_late_row)
