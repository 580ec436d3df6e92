-- The tables that are compared without repairs: name, state, and when each was queued last. Forgets dropped ones.
WITH dropped AS (
    DELETE FROM pgaa.unverified_table AS u
     WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = u.relation AND c.relpersistence = 'p')
)
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname), u.state, u.queued_at
  FROM pgaa.unverified_table AS u
  JOIN pg_catalog.pg_class AS c ON c.oid = u.relation
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 ORDER BY c.relpages, 1
