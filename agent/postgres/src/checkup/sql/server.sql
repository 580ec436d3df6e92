-- What `doctor` reads of a node's server, as one JSON object. This session has settings of its own, so the server's values of
-- those come from its files. Left out of `settings`: what the agent sets, what describes one machine, and what may be secret.
-- Reads only.
WITH files AS (
    SELECT DISTINCT ON (1) pg_catalog.lower(f.name) AS name, f.setting, f.sourcefile
      FROM pg_catalog.pg_file_settings AS f
     ORDER BY 1, f.seqno DESC
), settings AS (
    SELECT s.name, f.sourcefile,
           -- What the agent has sized for the machine may differ between nodes.
           f.sourcefile = pg_catalog.current_setting('config_file')
               AND s.name ~ '^(shared_buffers|effective_cache_size|(maintenance_)?work_mem|max_wal_size|max_connections|max_parallel_.*|autovacuum_max_workers)$'
               AS is_sized,
           CASE WHEN s.source IN ('default', 'configuration file', 'command line', 'environment variable', 'override')
                THEN pg_catalog.current_setting(s.name) ELSE coalesce(f.setting, s.boot_val, '') END AS value
      FROM pg_catalog.pg_settings AS s
      LEFT JOIN files AS f ON f.name = pg_catalog.lower(s.name)
), sizes AS (
    SELECT s.name, s.setting::int8 * CASE s.unit WHEN '8kB' THEN 8192 WHEN 'kB' THEN 1024 ELSE 1 END AS number
      FROM pg_catalog.pg_settings AS s
     WHERE s.vartype = 'integer' AND s.setting ~ '^-?[0-9]+$'
), numbers AS (
    SELECT pg_catalog.jsonb_object_agg(z.name, z.number) AS named FROM sizes AS z
)
SELECT pg_catalog.jsonb_build_object(
           'wal_sender_timeout_ms', n.named -> 'wal_sender_timeout',
           'logical_decoding_work_mem_bytes', n.named -> 'logical_decoding_work_mem',
           'shared_buffers_bytes', n.named -> 'shared_buffers',
           'work_mem_bytes', n.named -> 'work_mem',
           'max_connections', n.named -> 'max_connections',
           'autovacuum_bytes', (n.named ->> 'autovacuum_max_workers')::int8
                               * coalesce(nullif((n.named ->> 'autovacuum_work_mem')::int8, -1024),
                                          (n.named ->> 'maintenance_work_mem')::int8),
           'decoded_bytes', d.decoded, 'spilled_bytes', d.spilled, 'spilled_transactions', d.transactions,
           'idle_slots', ARRAY(SELECT pg_catalog.jsonb_build_object(
                                          'name', s.slot_name,
                                          'retained_bytes', greatest(pg_catalog.pg_current_wal_lsn() - s.restart_lsn, 0)::int8)
                                 FROM pg_catalog.pg_replication_slots AS s
                                WHERE NOT s.active AND s.slot_name !~ '^(pgl_.*_)?pgaa_'
                                  AND NOT EXISTS (SELECT FROM pgaa.feed AS f JOIN pgaa.feed_term AS t ON t.feed = f.id
                                                   WHERE f.name = s.slot_name::text AND t.read_at > pg_catalog.now() - interval '5 s')),
           'settings', (SELECT pg_catalog.jsonb_object_agg(s.name, pg_catalog.jsonb_build_array(s.value, s.sourcefile IS NOT NULL AND NOT s.is_sized))
                          FROM settings AS s
                         WHERE coalesce(s.sourcefile, '') !~ '90-pgaa[.]conf$'
                           AND s.name !~ '^(pgaa[.]|archive_|recovery_|primary_)|_(file|directory|directories|command|path|libraries)$'
                           AND s.name NOT IN ('port', 'listen_addresses', 'cluster_name', 'synchronous_standby_names',
                                              'max_slot_wal_keep_size')))::text
  FROM numbers AS n
 CROSS JOIN (SELECT coalesce(pg_catalog.sum(t.total_bytes), 0)::int8, coalesce(pg_catalog.sum(t.spill_bytes), 0)::int8,
                    coalesce(pg_catalog.sum(t.spill_txns), 0)::int8
               FROM pg_catalog.pg_stat_replication_slots AS t
               JOIN pg_catalog.pg_replication_slots AS s ON s.slot_name::text = t.slot_name
              -- The mesh's senders send large transactions in parts, whatever the parameter is.
              WHERE s.plugin <> 'pglogical_output' AND s.slot_name !~ '^pgaa_'
            ) AS d(decoded, spilled, transactions)
