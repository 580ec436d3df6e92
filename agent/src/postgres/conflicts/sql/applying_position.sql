-- With its commit the origin is behind its author's transaction that ends at $1, and was committed at $2
-- (microseconds). This comes last: since PostgreSQL 16 a rollback, even of a subtransaction, advances the origin too.
WITH checked AS MATERIALIZED (SELECT pgaa.check_deferred())
SELECT pg_catalog.pg_replication_origin_xact_setup(
           $1::pg_lsn, 'epoch'::timestamptz + $2::int8 * interval '1 microsecond')::text
  FROM checked
