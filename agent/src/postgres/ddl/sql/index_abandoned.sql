-- The invalid unique indexes of replicated tables. If its build has failed, such an index is on this node alone, and may refuse
-- other nodes' rows. Reads only.
SELECT x.indexrelid
  FROM pg_catalog.pg_index AS x
  JOIN pg_catalog.pg_class AS c ON c.oid = x.indexrelid AND c.relkind = 'i'
 WHERE NOT x.indisvalid AND x.indisunique
   AND EXISTS (SELECT FROM pglogical.replication_set_table AS t WHERE t.set_reloid = x.indrelid)
