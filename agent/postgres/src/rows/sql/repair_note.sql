-- Notes for the feeds that the rows of the table $1 with the keys $2, a JSON array, are about to be repaired.
SELECT pgaa.note_contested(pg_catalog.json_agg(pg_catalog.json_build_object('table', $1::text, 'key', k.key)), true)
  FROM pg_catalog.json_array_elements($2::text::json) AS k(key) WHERE EXISTS (SELECT FROM pgaa.feed_slot)
