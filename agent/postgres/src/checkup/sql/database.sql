-- What `doctor` reads of a database, as one JSON object. Needs no privileges and nothing of ours, and runs on PostgreSQL 12 and
-- newer. Reads only.
WITH relations AS (
    SELECT c.oid, c.relkind, c.relpersistence, pg_catalog.format('%I.%I', n.nspname, c.relname) AS name
      FROM pg_catalog.pg_class AS c
      JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
     WHERE c.relkind = 'r' AND c.relpersistence <> 't'
       AND n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', 'pglogical', 'pgaa')
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS e
                        WHERE e.classid = 'pg_catalog.pg_class'::regclass AND e.objid = c.oid AND e.deptype = 'e')
), found (kind, name) AS (
    -- The rule of pgaa.key_index(), which this database may lack.
    SELECT 'keyless', r.name FROM relations AS r
     WHERE r.relkind = 'r' AND r.relpersistence = 'p'
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_index AS x
                        WHERE x.indrelid = r.oid AND x.indisunique AND x.indisvalid AND x.indimmediate
                          AND x.indpred IS NULL AND NOT x.indisexclusion
                          AND (x.indisprimary OR x.indnkeyatts = (
                               SELECT pg_catalog.count(DISTINCT a.attnum)
                                 FROM pg_catalog.generate_series(0, x.indnkeyatts - 1) AS k(place)
                                 JOIN pg_catalog.pg_attribute AS a ON a.attrelid = r.oid AND a.attnum = x.indkey[k.place]
                                 JOIN pg_catalog.pg_opclass AS o ON o.oid = x.indclass[k.place]
                                WHERE a.attnotnull AND o.opcdefault AND a.attcollation = x.indcollation[k.place])))
     UNION
    SELECT 'second_unique', r.name FROM relations AS r
     WHERE (SELECT pg_catalog.count(*) FROM pg_catalog.pg_index AS x
             WHERE x.indrelid = r.oid AND (x.indisunique OR x.indisexclusion)) > 1
     UNION
    SELECT 'unlogged', r.name FROM relations AS r WHERE r.relkind = 'r' AND r.relpersistence = 'u'
     UNION
    SELECT 'extensions', e.extname::text FROM pg_catalog.pg_extension AS e WHERE e.extname NOT IN ('plpgsql', 'pglogical')
     UNION
    SELECT 'other_databases', d.datname::text FROM pg_catalog.pg_database AS d
     WHERE NOT d.datistemplate AND d.datname NOT IN ('postgres', pg_catalog.current_database())
     UNION
    SELECT 'wrong_settings', w.name FROM (VALUES ('wal_level', 'logical'), ('track_commit_timestamp', 'on')) AS w(name, value)
     WHERE pg_catalog.current_setting(w.name) <> w.value
), transactions (role, began, "end") AS (
    SELECT a.usename::text, a.xact_start, pg_catalog.format('SELECT pg_terminate_backend(%s)', a.pid)
      FROM pg_catalog.pg_stat_activity AS a
     WHERE a.backend_type = 'client backend' AND a.xact_start < pg_catalog.now() AND a.application_name !~ '^pgaa-agent'
     UNION ALL
    SELECT p.owner::text, p.prepared, pg_catalog.format('ROLLBACK PREPARED %L -- or COMMIT PREPARED', p.gid)
      FROM pg_catalog.pg_prepared_xacts AS p
     ORDER BY 2
     LIMIT 5
)
SELECT (pg_catalog.jsonb_build_object(
            'name', pg_catalog.current_database(),
            'size_bytes', pg_catalog.pg_database_size(pg_catalog.current_database()),
            'version_num', pg_catalog.current_setting('server_version_num')::int4,
            'is_standby', pg_catalog.pg_is_in_recovery(),
            'has_pglogical', EXISTS (SELECT FROM pg_catalog.pg_available_extensions AS e WHERE e.name = 'pglogical'),
            'large_objects', (SELECT pg_catalog.count(*) FROM (SELECT FROM pg_catalog.pg_largeobject_metadata LIMIT 1001) AS l),
            'sees_sessions', pg_catalog.pg_has_role('pg_read_all_stats', 'USAGE'),
            'transactions', ARRAY(SELECT pg_catalog.jsonb_build_object(
                                             'role', coalesce(t.role, ''), 'end', t."end",
                                             'age_s', greatest(extract(epoch FROM pg_catalog.now() - t.began), 0)::int8)
                                    FROM transactions AS t))
        || coalesce((SELECT pg_catalog.jsonb_object_agg(k.kind, pg_catalog.jsonb_build_object('count', k.count, 'names', k.names))
                       FROM (SELECT f.kind, pg_catalog.count(*), (pg_catalog.array_agg(f.name ORDER BY f.name))[1:50]
                               FROM found AS f GROUP BY f.kind) AS k(kind, count, names)), '{}'))::text
