-- When this node itself deleted rows of table $1 last, microseconds, whether it has ordered repairs of
-- them, and when the newest change of them was committed that it has skipped, for each of the keys $2 (a
-- JSON array of arrays) by its place from 1. What was skipped of the whole table counts for each row. The time when
-- a row went with a dropped table stands behind that: another table has the name, and may hold such a row. Reads only.
-- The digests are compared with "=" alone: the list grows by thousands of rows within a second, while
-- the plan is one for a few, and anything else would then compare each key with each row.
-- What workers have refused counts at once, also while it is still in their inbox.
WITH refused AS MATERIALIZED (
    SELECT s.cut, pg_catalog.md5(s.key::text || 'false')::uuid AS digest,
           'epoch'::timestamptz + s.deleted_us * interval '1 microsecond' AS deleted_at,
           'epoch'::timestamptz + s.skipped_us * interval '1 microsecond' AS skipped_at
      FROM pgaa.conflict_inbox AS i
     CROSS JOIN LATERAL pg_catalog.json_to_recordset(i.suspects) AS s("table" text, key jsonb, cut boolean, deleted_us int8, skipped_us int8)
     WHERE s."table" = $1 AND s.skipped_us IS NOT NULL
), asked AS MATERIALIZED (
    SELECT k.place, pg_catalog.md5(k.key::text || 'false')::uuid AS digest
      FROM pg_catalog.jsonb_array_elements($2::text::jsonb) WITH ORDINALITY AS k(key, place)
), found AS (
    SELECT a.place, s.deleted_at, s.ordered_at, s.skipped_at, s.named_by = 'schema' AND s.skipped_at IS NULL AS dropped
      FROM asked AS a
     CROSS JOIN LATERAL (SELECT q.* FROM pgaa.suspects AS q WHERE q.relation = $1 AND q.digest = a.digest OFFSET 0) AS s
     UNION ALL
    SELECT a.place, s.deleted_at, s.ordered_at, s.skipped_at, false
      FROM pgaa.suspects AS s
     CROSS JOIN asked AS a
     WHERE s.relation = $1 AND s.digest = pgaa.whole_table_digest()
     UNION ALL
    SELECT a.place, r.deleted_at, NULL, r.skipped_at, false
      FROM asked AS a FULL JOIN refused AS r ON r.digest = a.digest
     WHERE pg_catalog.num_nonnulls(a.place, r.skipped_at) = 2
     UNION ALL
    SELECT a.place, r.deleted_at, NULL, r.skipped_at, false
      FROM (SELECT pg_catalog.max(w.deleted_at), pg_catalog.max(w.skipped_at) FROM refused AS w WHERE w.cut HAVING pg_catalog.count(*) > 0)
           AS r(deleted_at, skipped_at)
     CROSS JOIN asked AS a
)
SELECT f.place, (extract(epoch FROM pg_catalog.max(f.deleted_at) FILTER (WHERE NOT f.dropped)) * 1000000)::int8 AS at_us,
       pg_catalog.bool_or(f.ordered_at IS NOT NULL) AS ordered,
       (extract(epoch FROM pg_catalog.max(f.skipped_at)) * 1000000)::int8 AS skipped_us,
       (extract(epoch FROM pg_catalog.max(f.deleted_at) FILTER (WHERE f.dropped)) * 1000000)::int8 AS dropped_us
  FROM found AS f
 GROUP BY f.place
