-- Drops this node's copy of the slot $1, and with it the WAL that it retains. The feed stays. Idempotent.
SELECT pgaa.discard_slot($1::text)
