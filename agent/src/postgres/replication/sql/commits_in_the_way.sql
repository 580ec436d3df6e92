-- Commits that wait for other nodes, and whose locks replication or the agent waits for on this node: the session,
-- and when its transaction began (Unix microseconds). With $1 only WAL senders count. Reads only.
WITH RECURSIVE held (pid) AS (
    SELECT b.pid
      FROM pg_catalog.pg_stat_activity AS w
      JOIN pg_catalog.pg_roles AS r ON r.oid = w.usesysid AND r.rolsuper
     CROSS JOIN LATERAL pg_catalog.unnest(pg_catalog.pg_blocking_pids(w.pid)) AS b(pid)
     WHERE w.wait_event_type = 'Lock'
       AND (w.backend_type <> 'client backend' OR pg_catalog.starts_with(w.application_name, 'pgaa-agent'))
       AND (w.backend_type = 'walsender' OR NOT $1::bool)
    UNION
    SELECT b.pid
      FROM held AS h
     CROSS JOIN LATERAL pg_catalog.unnest(pg_catalog.pg_blocking_pids(h.pid)) AS b(pid)
)
SELECT a.pid, coalesce((extract(epoch FROM a.xact_start) * 1000000)::int8, 0)
  FROM held AS h
  JOIN pg_catalog.pg_stat_activity AS a ON a.pid = h.pid
 WHERE a.wait_event = 'SyncRep'
