-- Notes for the feeds that the rows of the table $1 with the keys $2, a JSON array, are about to be repaired.
SELECT pgaa.note_repairs($1::text, $2::text::json) WHERE EXISTS (SELECT FROM pgaa.feed_slot)
