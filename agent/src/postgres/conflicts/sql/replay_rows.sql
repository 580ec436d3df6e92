-- Writes what it can of the rows $1 of a skipped transaction, which was committed at $2, microseconds.
SELECT pgaa.replay_rows($1::text::jsonb, 'epoch'::timestamptz + $2::int8 * interval '1 microsecond')
