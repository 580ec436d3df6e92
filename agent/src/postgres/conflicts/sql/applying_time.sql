-- Merges compare the commit time $1 (microseconds) of the transaction that this one stands in for. No position is set yet.
SELECT pg_catalog.pg_replication_origin_xact_setup('0/0', 'epoch'::timestamptz + $1::int8 * interval '1 microsecond')::text
