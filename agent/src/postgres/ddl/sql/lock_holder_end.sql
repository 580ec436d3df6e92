-- Has the session of process $1 give its locks back: cancels what it does, or ends it where it does nothing.
SELECT CASE WHEN a.state = 'active' THEN pg_catalog.pg_cancel_backend(a.pid)
            ELSE pg_catalog.pg_terminate_backend(a.pid) END
  FROM pg_catalog.pg_stat_activity AS a WHERE a.pid = $1
