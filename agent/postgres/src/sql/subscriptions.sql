-- Subscriptions of the local node, and whether their apply workers run. Reads only.
-- pglogical names a worker's process "pglogical apply <database>:<subscription>".
WITH activity AS MATERIALIZED (
    SELECT v.backend_type, v.query, v.backend_start,
           -- It waits for causal order before it begins the transaction.
           coalesce(v.xact_start, CASE WHEN pg_catalog.starts_with(v.query, 'waiting for ') THEN v.query_start END) AS xact_start
      FROM pg_catalog.pg_stat_activity AS v
     WHERE v.backend_type LIKE 'pglogical apply %'
)
SELECT s.sub_name,
       n.node_name,
       s.sub_slot_name,
       s.sub_enabled,
       a.backend_type IS NOT NULL AS worker,
       coalesce(pg_catalog.cardinality(s.sub_forward_origins), 0) = 0 AS forwards_nothing,
       (SELECT y.sync_status FROM pglogical.local_sync_status AS y
         WHERE y.sync_subid = s.sub_id AND y.sync_nspname IS NULL) AS status,
       EXISTS (SELECT FROM pg_catalog.pg_replication_origin AS o
                WHERE o.roname = s.sub_slot_name::text) AS origin,
       -- As pgaa.without_request(), which the database lacks until it is migrated.
       pg_catalog.regexp_replace(i.if_dsn, ' -c pgaa[.]stream=[0-9a-f,.]*''$', '''') AS dsn,
       -- Members rely on the position of a disabled one, so that is on disk.
       coalesce((SELECT CASE WHEN s.sub_enabled THEN t.remote_lsn ELSE pg_catalog.pg_replication_origin_progress(t.external_id, true) END
                   FROM pg_catalog.pg_replication_origin_status AS t
                  WHERE t.external_id = s.sub_slot_name::text), '0/0') AS position,
       -- After the position: the count includes all changes up to there.
       pg_catalog.current_setting('pgaa.anomalies', true) AS anomalies,
       pg_catalog.substring(i.if_dsn, ' -c pgaa[.]stream=([0-9a-f,.]*)''$') AS request,
       a.query,
       (extract(epoch FROM pg_catalog.clock_timestamp() - a.xact_start) * 1000)::int8 AS transaction_ms,
       (extract(epoch FROM pg_catalog.clock_timestamp() - a.backend_start) * 1000)::int8 AS worker_ms
  FROM pglogical.subscription AS s
  JOIN pglogical.local_node AS here ON here.node_id = s.sub_target
  JOIN pglogical.node AS n ON n.node_id = s.sub_origin
  JOIN pglogical.node_interface AS i ON i.if_id = s.sub_origin_if
  JOIN pg_catalog.pg_database AS d ON d.datname = pg_catalog.current_database()
  LEFT JOIN activity AS a ON a.backend_type = pg_catalog.format('pglogical apply %s:%s', d.oid, s.sub_id)
