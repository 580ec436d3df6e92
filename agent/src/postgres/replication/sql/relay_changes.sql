-- Run on another member by psql: the changes that it has applied for the node :author, as far as the slot :slot retains
-- them, in the format of export_transaction. Of transactions before :since (microseconds) only the commit. Nothing if the slot
-- doesn't exist.
\set FETCH_COUNT 100
WITH copied AS MATERIALIZED (
    SELECT c.slot_name
      FROM pg_catalog.pg_replication_slots AS s
     CROSS JOIN LATERAL pg_catalog.pg_copy_logical_replication_slot(
               s.slot_name, pg_catalog.format('pgaa_read_%s', pg_catalog.pg_backend_pid())::name, true) AS c
     WHERE s.slot_name = :'slot' AND s.confirmed_flush_lsn IS NOT NULL AND s.wal_status <> 'lost'
)
SELECT c.lsn, t.at_us, pg_catalog.to_json(c.data)
  FROM copied AS s
 CROSS JOIN LATERAL pg_catalog.pg_logical_slot_peek_changes(s.slot_name, NULL, NULL, 'skip-empty-xacts', 'on') AS c
 CROSS JOIN LATERAL pg_catalog.pg_xact_commit_timestamp_origin(nullif(c.xid, '0')) AS o
 CROSS JOIN LATERAL (SELECT (extract(epoch FROM o.timestamp) * 1000000)::int8) AS t(at_us)
 WHERE o.roident::int8 = ANY (ARRAY(SELECT k.number FROM pgaa.origin_node AS k WHERE k.node = :'author'))
   AND (t.at_us >= :since OR pg_catalog.starts_with(c.data, 'COMMIT'));
