-- Writes what drops the remains of earlier attempts at an index ($1 and $2 name the change), but for those that
-- somebody creates now.
SELECT pg_catalog.format('DROP INDEX CONCURRENTLY IF EXISTS %I.%I', n.nspname, c.relname)
  FROM pgaa.schema_index AS i
  JOIN pg_catalog.pg_index AS x ON NOT x.indisvalid AND x.indexrelid <> ALL (i.known)
  JOIN pg_catalog.pg_class AS c ON c.oid = x.indexrelid AND c.relkind = 'i'
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 WHERE i.node = $1 AND i.number = $2
   AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_progress_create_index AS p WHERE p.index_relid = x.indexrelid)
