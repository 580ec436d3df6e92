-- The tables in which this server has asked other nodes for locks, as JSON. Reads only.
SELECT coalesce(pgaa.lock_state(false)::jsonb -> 'tables', '[]')
