-- A node that gets this stand-in through a relay queues the same rows, $1.
SELECT pg_catalog.pg_logical_emit_message(true, 'pgaa.skipped', $1::text)::text
