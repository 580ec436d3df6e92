-- How far the connected subscribers have applied this server's WAL: pglogical reports a position as written when
-- it has committed what comes before. Reads only.
SELECT r.application_name, r.write_lsn
  FROM pg_catalog.pg_stat_replication AS r
 WHERE r.state = 'streaming' AND r.write_lsn IS NOT NULL
