-- Up to where all subscribers of this database have its WAL. Reads only.
SELECT coalesce(pg_catalog.min(s.confirmed_flush_lsn), pg_catalog.pg_current_wal_flush_lsn())
  FROM pg_catalog.pg_replication_slots AS s
 WHERE s.plugin = 'pglogical_output' AND NOT s.temporary AND s.wal_status <> 'lost'
   AND s.database = pg_catalog.current_database()
