-- Cancels the statement of process $1, or terminates it if it is idle. Returns no row, and does nothing, unless it still blocks an
-- apply worker of this database.
SELECT CASE WHEN a.state = 'active' THEN pg_catalog.pg_cancel_backend(a.pid)
            ELSE pg_catalog.pg_terminate_backend(a.pid) END
  FROM pg_catalog.pg_stat_activity AS a
 WHERE a.pid = $1
   AND EXISTS (SELECT FROM pg_catalog.pg_stat_activity AS w
                WHERE w.backend_type ~ '^pglogical apply' AND w.datname = pg_catalog.current_database()
                  AND a.pid = ANY (pg_catalog.pg_blocking_pids(w.pid)))
