-- Who holds the locks that schema changes of other nodes wait for here, or with $1 any of their changes: pglogical's number of the subscription, the
-- session, who it is, what it does, and whether it may be ended. Sessions of the agent and of the server itself may
-- not. Process 0 is a prepared transaction. Reads only.
SELECT DISTINCT pg_catalog.split_part(w.backend_type, ':', 2)::pg_catalog.oid AS subscription, b.pid,
       coalesce(h.usename::text, '') AS role, coalesce(h.state, '') AS state, pg_catalog."left"(coalesce(h.query, ''), 200) AS query,
       coalesce(h.backend_type = 'client backend'
                AND NOT (r.rolsuper AND pg_catalog.starts_with(h.application_name, 'pgaa-agent')), false) AS can_end
  FROM pg_catalog.pg_locks AS l
  JOIN pg_catalog.pg_stat_activity AS w ON w.pid = l.pid AND w.backend_type ~ '^pglogical apply [0-9]+:[0-9]+$'
 CROSS JOIN LATERAL pg_catalog.unnest(pg_catalog.pg_blocking_pids(l.pid)) AS b(pid)
  LEFT JOIN pg_catalog.pg_stat_activity AS h ON h.pid = b.pid
  LEFT JOIN pg_catalog.pg_roles AS r ON r.oid = h.usesysid
 -- Rows are applied with ROW EXCLUSIVE.
 WHERE NOT l.granted AND ($1::bool OR l.locktype = 'relation' AND l.mode <> 'RowExclusiveLock')
 ORDER BY 1, 2
