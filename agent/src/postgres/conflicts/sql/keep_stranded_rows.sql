-- Keeps the late changes $1 of a skipped transaction as incidents. $2 precede them, $3 is their schema version, and $4 their
-- commit time, microseconds.
SELECT pgaa.keep_stranded_rows($1::text::jsonb, $2, $3, $4)::text
