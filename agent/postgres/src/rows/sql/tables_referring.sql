-- The tables that have a foreign key. Reads only.
SELECT DISTINCT pg_catalog.format('%I.%I', n.nspname, c.relname)
  FROM pg_catalog.pg_constraint AS k
  JOIN pg_catalog.pg_class AS c ON c.oid = k.conrelid
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 WHERE k.contype = 'f'
