-- The number of this node's newest schema change, and whether several transactions use the lease. Reads only.
SELECT coalesce(pg_catalog.pg_sequence_last_value('pgaa.schema_change_number'), 0) AS change, pg_catalog.count(*) > 1 AS is_concurrent
  FROM pg_catalog.pg_locks AS l
 WHERE l.relation = 'pgaa.schema_lease_use'::regclass
   AND l.database = (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = pg_catalog.current_database())
   AND l.mode = 'RowExclusiveLock' AND l.granted
