-- The tables that are compared without repairs: name, state, and when each was queued last. Forgets dropped ones, and
-- views that had got a table's name when it was queued. A table in an excluded schema waits until it is replicated again.
WITH dropped AS (
    DELETE FROM pgaa.unverified_table AS u
     WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = u.relation AND c.relpersistence = 'p' AND c.relkind = 'r')
)
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name, u.state, u.queued_at
  FROM pgaa.unverified_table AS u
  JOIN pg_catalog.pg_class AS c ON c.oid = u.relation AND c.relkind = 'r'
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 WHERE NOT EXISTS (SELECT FROM pgaa.local AS l WHERE n.nspname = ANY (l.excluded_schemas))
 ORDER BY c.relpages, 1
