-- The user's tables are gone: consumers of this node have missed changes, and no damaged page of a table is left.
-- The other nodes keep their copies of a feed's slot.
SELECT pgaa.discard_slot(s.name) FROM pgaa.consumer_slots() AS s WHERE s.feed IS NOT NULL;
DELETE FROM pgaa.feed_slot;
DELETE FROM pgaa.contested_row;
INSERT INTO pgaa.stale_slot
SELECT s.name, pg_catalog.pg_current_wal_insert_lsn() FROM pgaa.consumer_slots() AS s
    ON CONFLICT (name) DO UPDATE SET emptied_at = excluded.emptied_at;
DELETE FROM pgaa.drain;
DELETE FROM pgaa.bulk_delete;
SELECT pg_catalog.pg_stat_reset() FROM pg_catalog.pg_stat_database AS d WHERE d.datname = pg_catalog.current_database() AND d.checksum_failures > 0
