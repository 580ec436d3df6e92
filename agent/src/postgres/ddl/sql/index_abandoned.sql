-- Writes what drops invalid unique indexes that nobody is creating any more: a CREATE INDEX CONCURRENTLY has failed.
-- pglogical looks into them for conflicting rows, and can't apply any row to their tables. Whoever creates or drops
-- an index concurrently holds SHARE UPDATE EXCLUSIVE on its table. Reads only.
SELECT pg_catalog.format('DROP INDEX CONCURRENTLY IF EXISTS %I.%I', n.nspname, c.relname)
  FROM pg_catalog.pg_index AS x
  JOIN pg_catalog.pg_class AS c ON c.oid = x.indexrelid AND c.relkind = 'i' AND c.relpersistence = 'p'
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 WHERE NOT x.indisvalid AND x.indisunique
   AND NOT EXISTS (SELECT FROM pg_catalog.pg_locks AS l
                    WHERE l.relation = x.indrelid AND l.mode = 'ShareUpdateExclusiveLock')
