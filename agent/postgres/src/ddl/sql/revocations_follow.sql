-- Finds the revocations in the JSON arrays $1 that this node lacks, and suspends their roles for $2 ms. Returns those revocations, or NULL
-- if there are none.
SELECT nullif(pgaa.follow_revocations(coalesce(pg_catalog.jsonb_agg(e.entry), '[]'), $2::int8), '[]')::text
  FROM pg_catalog.unnest($1::text[]) AS a(list), pg_catalog.jsonb_array_elements(a.list::jsonb) AS e(entry)
