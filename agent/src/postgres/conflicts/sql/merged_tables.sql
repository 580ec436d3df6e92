-- The tables whose changes are merged ('schema.table', quoted where needed). Reads only.
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname)
  FROM pgaa.merge_rule AS r
  JOIN pg_catalog.pg_class AS c ON c.oid = r.relation::oid
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 WHERE r.key <> '{}'
