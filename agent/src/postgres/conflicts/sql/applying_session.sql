-- This transaction stands in for one that has the origin $1, which no worker may use. Returns how far its author's WAL
-- was applied. Only a transaction with a number moves the origin: see applying_position.
SELECT coalesce(pg_catalog.pg_replication_origin_progress(s.name, true), '0/0')
  FROM (SELECT o.roname AS name, pg_catalog.pg_replication_origin_session_setup(o.roname),
               pg_catalog.pg_current_xact_id()
          FROM pg_catalog.pg_replication_origin AS o
         WHERE o.roident::int8 = $1::int8) AS s
