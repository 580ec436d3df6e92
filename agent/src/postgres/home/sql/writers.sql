-- The transactions that have written or locked rows, except in the agent's sessions, whose name is $2. Only those among $1,
-- unless that is NULL. Reads only.
SELECT coalesce(pg_catalog.array_agg(a.pid || '/' || a.backend_xid::text), '{}')
  FROM pg_catalog.pg_stat_activity AS a
 WHERE a.datname = pg_catalog.current_database() AND a.backend_type = 'client backend'
   AND a.backend_xid IS NOT NULL AND a.application_name <> $2::text
   AND ($1::text[] IS NULL OR a.pid || '/' || a.backend_xid::text = ANY ($1::text[]))
