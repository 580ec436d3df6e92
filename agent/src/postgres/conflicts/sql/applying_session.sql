-- applying_session
-- This transaction stands in for one of the provider of the subscription $1, whose worker must not run.
-- Nothing of it is sent on. Only a transaction with a number moves the origin: see applying_position.
SELECT pg_catalog.pg_replication_origin_session_setup(s.sub_slot_name::text),
       pg_catalog.pg_current_xact_id()::text
  FROM pglogical.subscription AS s
 WHERE s.sub_name = $1::name
