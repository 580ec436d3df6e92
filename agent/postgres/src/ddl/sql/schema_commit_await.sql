-- The commit that waits to be announced, if there is one within $1 seconds. Reads only.
SELECT c.ticket, c.change, c.is_concurrent FROM pgaa.await_schema_commit($1::float8 * interval '1 s') AS c
