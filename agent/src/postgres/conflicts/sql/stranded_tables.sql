-- The tables whose rows can't be left to the row check if a provider with the schema version $1 has written them. Reads only.
SELECT t.name FROM pgaa.stranded_tables($1) AS t
