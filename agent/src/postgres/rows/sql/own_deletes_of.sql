-- When this node itself deleted rows of table $1 last, microseconds, whether it has ordered repairs of
-- them, and when the newest change of them was committed that it has skipped, for each of the keys $2 (a
-- JSON array of arrays) by its place from 1. What was skipped of the whole table counts for each row. The time when
-- a row went with a dropped table stands behind that: another table has the name, and may hold such a row. Reads only.
-- The digests are compared with "=" alone: the list grows by thousands of rows within a second, while
-- the plan is one for a few, and anything else would then compare each key with each row.
WITH asked AS MATERIALIZED (
    SELECT k.place, pg_catalog.md5(k.key::text || 'false')::uuid AS digest
      FROM pg_catalog.jsonb_array_elements($2::text::jsonb) WITH ORDINALITY AS k(key, place)
     WHERE (SELECT true FROM pgaa.suspects AS q WHERE q.relation = $1 ORDER BY q.digest LIMIT 1)
), found AS (
    SELECT a.place, s.deleted_at, s.ordered_at, s.skipped_at, s.named_by = 'schema' AND s.skipped_at IS NULL AS dropped
      FROM asked AS a
     CROSS JOIN LATERAL (SELECT q.* FROM pgaa.suspects AS q WHERE q.relation = $1 AND q.digest = a.digest OFFSET 0) AS s
     UNION ALL
    SELECT a.place, s.deleted_at, s.ordered_at, s.skipped_at, false
      FROM pgaa.suspects AS s
     CROSS JOIN asked AS a
     WHERE s.relation = $1 AND s.digest = pg_catalog.md5('[]true')::uuid
)
SELECT f.place, (extract(epoch FROM pg_catalog.max(f.deleted_at) FILTER (WHERE NOT f.dropped)) * 1000000)::int8,
       pg_catalog.bool_or(f.ordered_at IS NOT NULL),
       (extract(epoch FROM pg_catalog.max(f.skipped_at)) * 1000000)::int8,
       (extract(epoch FROM pg_catalog.max(f.deleted_at) FILTER (WHERE f.dropped)) * 1000000)::int8
  FROM found AS f
 GROUP BY f.place
