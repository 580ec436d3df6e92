-- Gives this session the name $1.
SELECT pg_catalog.set_config('application_name', $1, false), pg_catalog.set_config('idle_in_transaction_session_timeout', '0', false)
