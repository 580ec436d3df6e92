-- What tells that rows may have gone from replicated tables here, by anybody: how many were deleted from tables whose deletes
-- can do harm without a conflict, because a foreign key refers to them or a trigger fires for replicated rows; where the
-- tables' files are, because a TRUNCATE counts no row; and how many rows were deleted in all. Reads only.
SELECT coalesce(pg_catalog.sum(d.deleted) FILTER (WHERE CASE WHEN d.deleted > 0 THEN EXISTS (
           SELECT FROM pg_catalog.pg_trigger AS g
            WHERE g.tgrelid = t.set_reloid
              AND (g.tgfoid IN ('pg_catalog."RI_FKey_noaction_upd"'::regproc, 'pg_catalog."RI_FKey_restrict_upd"'::regproc,
                                'pg_catalog."RI_FKey_cascade_upd"'::regproc, 'pg_catalog."RI_FKey_setnull_upd"'::regproc,
                                'pg_catalog."RI_FKey_setdefault_upd"'::regproc)
                   OR NOT g.tgisinternal AND g.tgenabled IN ('A', 'R'))) END), 0)::int8,
       coalesce(pg_catalog.sum(pg_catalog.pg_relation_filenode(t.set_reloid)::int8), 0)::int8,
       coalesce(pg_catalog.sum(d.deleted), 0)::int8
  FROM pglogical.replication_set_table AS t
  JOIN pglogical.replication_set AS s ON s.set_id = t.set_id
  JOIN pglogical.local_node AS here ON here.node_id = s.set_nodeid
 CROSS JOIN LATERAL pg_catalog.pg_stat_get_tuples_deleted(t.set_reloid) AS d(deleted)
 WHERE s.set_name IN ('default', 'default_insert_only')
