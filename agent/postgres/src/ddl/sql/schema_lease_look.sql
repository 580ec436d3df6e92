-- Who uses the schema lease, and the newest end mark of each node whose ordinal is in $1. The last lease of this
-- node, and for how many microseconds it may be used, where it has no end mark. Reads only.
WITH lock AS MATERIALIZED (
    SELECT l.virtualtransaction AS owner, pg_catalog.bool_or(l.mode = 'RowExclusiveLock' AND l.granted) AS uses
      FROM pg_catalog.pg_locks AS l
     WHERE l.relation = 'pgaa.schema_lease_use'::regclass
       AND l.database = (SELECT d.oid FROM pg_catalog.pg_database AS d
                          WHERE d.datname = pg_catalog.current_database())
       AND l.mode IN ('RowShareLock', 'RowExclusiveLock')
     GROUP BY l.virtualtransaction
)
SELECT EXISTS (SELECT FROM lock AS l WHERE NOT l.uses) AS waiting,
       EXISTS (SELECT FROM lock AS l WHERE l.uses) AS used,
       (SELECT n.last_value FROM pgaa.schema_lease_uses AS n) AS uses,
       ARRAY(SELECT m.term FROM pg_catalog.unnest($1::int4[]) AS h(ordinal)
              CROSS JOIN LATERAL (SELECT t.term FROM pgaa.schema_term AS t
                                   WHERE t.term % 100000 = h.ordinal ORDER BY t.term DESC LIMIT 1) AS m) AS marks,
       CASE WHEN EXISTS (SELECT FROM lock AS l WHERE NOT l.uses) THEN pgaa.newest_changes() ELSE '{}' END AS changes,
       own.last_value,
       (SELECT u.last_value - (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000000)::int8
          FROM pgaa.schema_lease_until AS u
         WHERE own.last_value > 0
           AND NOT EXISTS (SELECT FROM pgaa.schema_term AS t WHERE t.term = own.last_value)) AS open_us
  FROM pgaa.schema_lease_term AS own
