-- StorageFacts, as JSON. Reads only.
WITH middle AS MATERIALIZED (
    -- The server doesn't show where a transaction's WAL begins. So this is the time of the segment in the middle of what all slots retain.
    SELECT (pg_catalog.pg_stat_file('pg_wal/' || pg_catalog.pg_walfile_name(s.restart + (s.confirmed - s.restart) / 2), true)).modification AS written_at
      FROM (SELECT pg_catalog.max(r.restart_lsn) AS restart, pg_catalog.max(r.confirmed_flush_lsn) AS confirmed
              FROM pg_catalog.pg_replication_slots AS r WHERE r.plugin = 'pglogical_output' AND r.restart_lsn IS NOT NULL) AS s
     WHERE s.confirmed - s.restart > 2 * pg_catalog.pg_size_bytes(pg_catalog.current_setting('wal_segment_size'))
       AND NOT pg_catalog.pg_is_in_recovery()
), holder AS (
    SELECT a.backend_xid AS xid, false AS is_prepared, a.xact_start AS began_at,
           pg_catalog.format('the transaction of session %s (%s)', a.pid, pg_catalog.concat_ws(', ', 'role ' || a.usename, 'database ' || a.datname,
               nullif(a.application_name, ''), a.state, 'open since ' || pg_catalog.date_trunc('second', a.xact_start))) AS description,
           pg_catalog.format('SELECT pg_catalog.pg_terminate_backend(%s)', a.pid) AS remedy
      FROM pg_catalog.pg_stat_activity AS a
     WHERE a.backend_xid IS NOT NULL
     UNION ALL
    -- Only the time of its PREPARE is known.
    SELECT p.transaction, true, CASE WHEN p.prepared < pg_catalog.now() - interval '30 s' THEN '-infinity' ELSE p.prepared END,
           pg_catalog.format('the prepared transaction %L (role %s, database %s)', p.gid, p.owner, p.database),
           pg_catalog.format('COMMIT PREPARED %L or ROLLBACK PREPARED %1$L', p.gid)
      FROM pg_catalog.pg_prepared_xacts AS p
)
SELECT pg_catalog.json_build_object(
    'holders', ARRAY(SELECT pg_catalog.json_build_object('xid', h.xid::text::int8, 'is_prepared', h.is_prepared, 'description', h.description, 'remedy', h.remedy)
                       FROM holder AS h
                      -- Times of files are truncated to seconds.
                      WHERE EXISTS (TABLE middle) AND h.began_at < (SELECT m.written_at + interval '1 s' FROM middle AS m)
                      ORDER BY pg_catalog.age(h.xid) DESC LIMIT 100),
    'is_layout_unconfirmed', coalesce(pg_catalog.current_setting('pgaa.layout_unconfirmed', true) = 'on', false),
    'slot_limit_bytes', nullif(pg_catalog.pg_size_bytes(pg_catalog.current_setting('max_slot_wal_keep_size')), -1),
    'checksum_failures', (SELECT coalesce(pg_catalog.pg_stat_get_db_checksum_failures(d.oid), 0)
                            FROM pg_catalog.pg_database AS d WHERE d.datname = pg_catalog.current_database()),
    'oldest_id', (SELECT pg_catalog.json_build_array(d.datname, o.ids)
                    FROM pg_catalog.pg_database AS d,
                         LATERAL (SELECT greatest(pg_catalog.age(d.datfrozenxid), pg_catalog.mxid_age(d.datminmxid), 0)) AS o(ids)
                   -- An interrupted DROP DATABASE leaves this limit, and such a database doesn't count.
                   WHERE d.datconnlimit <> -2 ORDER BY o.ids DESC LIMIT 1),
    'stopped_subscriptions', ARRAY(SELECT pg_catalog.quote_ident(u.subname)
                                     FROM pgaa.stopped_subscription AS s JOIN pg_catalog.pg_subscription AS u ON u.oid::int8 = s.subscription
                                    WHERE NOT u.subenabled ORDER BY 1),
    'failing_subscriptions', ARRAY(SELECT pg_catalog.quote_ident(u.subname)
                                     FROM pgaa.failing_subscription AS f JOIN pg_catalog.pg_subscription AS u ON u.oid::int8 = f.subscription
                                    WHERE f.since < pg_catalog.now() - interval '30 s' ORDER BY 1),
    'consumers', ARRAY(SELECT pgaa.consumer_facts()),
    'stale_slots', ARRAY(SELECT s.name FROM pgaa.stale_slots() AS s(name) ORDER BY 1))
