-- When a peer's absence has last ended, by the lock worker's clock. NULL while none runs. Reads only.
SELECT (pgaa.lock_state(false)::jsonb ->> 'returned_at')::int8
