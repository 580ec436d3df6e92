-- What a join asks of a server. $1: does it join (else it is a member)? $2: how old, in seconds,
-- a transaction must be to be told of. A new slot waits for every transaction that has an id.
-- Extensions: on a joiner those that can be created, on a member those in use. Reads only.
SELECT pg_catalog.current_setting('server_version_num')::int4 AS version_num,
       pg_catalog.concat_ws(', ', pg_catalog.pg_encoding_to_char(d.encoding), d.datcollate, d.datctype) AS locale,
       pg_catalog.pg_get_userbyid(10)::text AS superuser,
       coalesce(pg_catalog.pg_database_collation_actual_version(d.oid), '') AS collation_version,
       pg_catalog.pg_database_size(d.oid) AS database_bytes,
       pg_catalog.current_setting('max_replication_slots')::int4
           - (SELECT pg_catalog.count(*) FROM pg_catalog.pg_replication_slots)::int4 AS slots_free,
       pg_catalog.current_setting('max_wal_senders')::int4
           - (SELECT pg_catalog.count(*) FROM pg_catalog.pg_stat_replication)::int4 AS senders_free,
       pg_catalog.current_setting('max_worker_processes')::int4
           - (SELECT pg_catalog.count(*) FROM pg_catalog.pg_stat_activity AS w
               WHERE w.backend_type LIKE 'pglogical%'
                  OR w.backend_type IN ('parallel worker', 'logical replication launcher',
                                        'logical replication worker'))::int4 AS workers_free,
       EXISTS (SELECT FROM pg_catalog.pg_available_extensions AS a WHERE a.name = 'pg_walinspect') AS wal_can_be_read,
       ARRAY(SELECT pg_catalog.format('%I.%I', n.nspname, c.relname)
               FROM pglogical.replication_set_table AS t
               JOIN pglogical.replication_set AS s ON s.set_id = t.set_id
               JOIN pglogical.local_node AS here ON here.node_id = s.set_nodeid
               JOIN pg_catalog.pg_class AS c ON c.oid = t.set_reloid
               JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
              WHERE s.set_name IN ('default', 'default_insert_only') AND n.nspname <> 'pgaa') AS replicated,
       ARRAY(SELECT pg_catalog.format('pid %s (%s, %s), %s s', a.pid, a.usename, a.application_name,
                        pg_catalog.floor(extract(epoch FROM
                            pg_catalog.clock_timestamp() - a.xact_start)))
               FROM pg_catalog.pg_stat_activity AS a
              WHERE a.backend_xid IS NOT NULL
                -- A commit that waits for its copies may be waiting for this very join.
                AND a.wait_event IS DISTINCT FROM 'SyncRep'
                AND a.xact_start < pg_catalog.clock_timestamp() - pg_catalog.make_interval(secs => $2)) AS blockers,
       ARRAY(SELECT pg_catalog.format('%s, of %s', p.gid, p.owner)
               FROM pg_catalog.pg_prepared_xacts AS p) AS prepared,
       CASE WHEN $1 THEN ARRAY(SELECT a.name::text FROM pg_catalog.pg_available_extensions AS a)
            ELSE ARRAY(SELECT e.extname::text FROM pg_catalog.pg_extension AS e) END AS extensions,
       coalesce(d.datcollversion, '') AS collation_recorded
  FROM pg_catalog.pg_database AS d
 WHERE d.datname = pg_catalog.current_database()
