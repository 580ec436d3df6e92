-- Repairs of these rows are being ordered: relation $1, keys $2 (a JSON array of arrays; an empty one is the whole table). Rows that
-- are not in the list come into it. The orders are valid $3 seconds longer than others, as if they came later.
INSERT INTO pgaa.suspects AS s (relation, digest, key, cut, named_by, named_at, ordered_at)
SELECT $1, pg_catalog.md5(k.key::text || (k.key = '[]'))::uuid,
       ARRAY(SELECT pg_catalog.jsonb_array_elements_text(k.key)), k.key = '[]', 'repair',
       pg_catalog.clock_timestamp(), pg_catalog.clock_timestamp() + $3::float8 * interval '1 second'
  FROM pg_catalog.jsonb_array_elements($2::text::jsonb) AS k(key)
 ORDER BY 2
    ON CONFLICT (relation, digest) DO UPDATE SET parked = false,
       -- A comparison of the table that has begun earlier doesn't cover these repairs.
       named_at = CASE WHEN s.cut THEN excluded.named_at ELSE s.named_at END, ordered_at = greatest(s.ordered_at, excluded.ordered_at)
