-- What tells that rows may have gone from replicated tables here, by anybody: how many were deleted,
-- and where the tables' files are, because a TRUNCATE counts no row. Reads only.
SELECT coalesce(pg_catalog.sum(pg_catalog.pg_stat_get_tuples_deleted(t.set_reloid)), 0)::int8,
       coalesce(pg_catalog.sum(pg_catalog.pg_relation_filenode(t.set_reloid)::int8), 0)::int8
  FROM pglogical.replication_set_table AS t
  JOIN pglogical.replication_set AS s ON s.set_id = t.set_id
  JOIN pglogical.local_node AS here ON here.node_id = s.set_nodeid
 WHERE s.set_name IN ('default', 'default_insert_only')
