-- A schema change must be one that the servers of all members can run.

-- Notes who the members are, and tells them what is installed here if that has changed. The agent calls it.
CREATE OR REPLACE FUNCTION pgaa.publish_server(own_name text, all_members uuid[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    own uuid := (SELECT l.node FROM pgaa.local AS l);
    own_major int4 := pg_catalog.current_setting('server_version_num')::int4 / 10000;
    changed_at timestamptz := (SELECT (pg_catalog.pg_stat_file(c.setting || '/extension', true)).modification
                                 FROM pg_catalog.pg_config() AS c WHERE c.name = 'SHAREDIR');
    module text := pg_catalog.current_setting('pgaa.module_version', true);
BEGIN
    UPDATE pgaa.local AS l SET members = all_members WHERE l.members <> all_members;
    -- The time of a directory has whole seconds, and a package may be half installed.
    IF changed_at BETWEEN pg_catalog.now() - interval '2 s' AND pg_catalog.now()
       OR NOT EXISTS (SELECT FROM pglogical.replication_set_table AS t WHERE t.set_reloid = 'pgaa.server'::regclass)
       OR EXISTS (SELECT FROM pgaa.server AS s
                   WHERE (s.node, s.name, s.major, s.installed_at) IS NOT DISTINCT FROM (own, own_name, own_major, changed_at)
                     AND s.extensions -> 'pgaa module' ->> 0 IS NOT DISTINCT FROM module) THEN
        RETURN;
    END IF;
    -- Not an update: a subscriber that lacks the row would skip it.
    DELETE FROM pgaa.server AS s WHERE s.node = own;
    INSERT INTO pgaa.server (node, name, major, extensions, installed_at)
    SELECT own, own_name, own_major, pg_catalog.jsonb_object_agg(e.name, e.versions), changed_at
      FROM (SELECT v.name, pg_catalog.jsonb_agg(v.version ORDER BY v.version <> a.default_version, v.version) AS versions
              FROM pg_catalog.pg_available_extension_versions() AS v
              JOIN pg_catalog.pg_available_extensions() AS a ON a.name = v.name
             GROUP BY v.name
             UNION ALL
            SELECT 'pgaa module', pg_catalog.jsonb_build_array(module)) AS e;
END
$function$;

-- A newer major version of PostgreSQL accepts statements that an older one doesn't.
CREATE OR REPLACE FUNCTION pgaa.refuse_on_newer_server() RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    oldest record;
BEGIN
    SELECT s.name, s.major INTO oldest FROM pgaa.server AS s, pgaa.local AS l
     WHERE s.node = ANY (l.members) AND s.major < pg_catalog.current_setting('server_version_num')::int4 / 10000
     ORDER BY s.major, s.name LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'the schema can''t be changed on this node while % runs PostgreSQL %', oldest.name, oldest.major
            USING ERRCODE = 'feature_not_supported', DETAIL = 'The older version may not know the statement.',
                  HINT = pg_catalog.format('Run it on %s, or finish the upgrade first.', oldest.name);
    END IF;
END
$function$;

-- Do the servers of all members run at least this version of the module?
CREATE OR REPLACE FUNCTION pgaa.do_all_run_module(version int4) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN coalesce(pg_catalog.current_setting('pgaa.module_version', true)::int4 >= version, false)
       AND NOT EXISTS (SELECT FROM pgaa.server AS s, pgaa.local AS l
                        WHERE s.node = ANY (l.members) AND s.node <> l.node AND coalesce((s.extensions -> 'pgaa module' ->> 0)::int4, 0) < version);
END
$function$;
