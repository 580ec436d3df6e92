-- Has the table $1 a key? Reads only.
SELECT pgaa.key_index(pg_catalog.to_regclass($1::text)) IS NOT NULL
