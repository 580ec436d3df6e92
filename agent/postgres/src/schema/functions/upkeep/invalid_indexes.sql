-- What a failed CREATE INDEX CONCURRENTLY or REINDEX CONCURRENTLY leaves behind.

-- Does a session hold the lock that a concurrent build has?
CREATE OR REPLACE FUNCTION pgaa.may_build_index(indexed oid) RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pg_catalog.pg_locks AS l JOIN pg_catalog.pg_database AS d ON d.oid = l.database
                    WHERE l.relation = indexed AND d.datname = pg_catalog.current_database()
                      AND l.mode = 'ShareUpdateExclusiveLock' AND l.pid <> pg_catalog.pg_backend_pid());
END
$function$;

-- Is an index invalid, and does nobody build it? It then stays so until this transaction ends. A build holds a lock on the table
-- until just before its last commit, and from then on a lock on the index's row of pg_index.
CREATE OR REPLACE FUNCTION pgaa.lock_abandoned_index(index oid) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET session_replication_role = replica AS $function$
DECLARE
    indexed regclass := (SELECT x.indrelid FROM pg_catalog.pg_index AS x WHERE x.indexrelid = index);
BEGIN
    IF indexed IS NULL OR pgaa.may_build_index(indexed) THEN
        RETURN false;
    END IF;
    -- Takes SHARE UPDATE EXCLUSIVE and changes nothing. LOCK refuses materialized views.
    EXECUTE pg_catalog.format('ALTER TABLE %s RESET (pgaa_never_set)', indexed);
    PERFORM FROM pg_catalog.pg_index AS x WHERE x.indexrelid = index AND NOT x.indisvalid FOR UPDATE NOWAIT;
    RETURN FOUND;
EXCEPTION WHEN lock_not_available OR undefined_table OR invalid_schema_name THEN
    RETURN false;
END
$function$;

-- Has REINDEX CONCURRENTLY made this index, and does nothing use it? If a user has chosen such a name, it is in the log.
CREATE OR REPLACE FUNCTION pgaa.is_index_copy(index oid) RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pg_catalog.pg_index AS x
                     JOIN pg_catalog.pg_class AS c ON c.oid = x.indexrelid
                    WHERE x.indexrelid = index AND c.relname ~ '_cc(new|old)[0-9]*$' AND c.relpersistence <> 't'
                      AND c.relnamespace <> ALL ('{pg_toast, pgaa, pglogical}'::regnamespace[])
                      AND NOT (x.indisreplident OR x.indisclustered OR c.relispartition)
                      AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint AS k WHERE k.conindid = index)
                      AND NOT EXISTS (SELECT FROM pgaa.schema_change AS s
                                       WHERE pg_catalog.strpos(pg_catalog.lower(s.statement), pg_catalog.lower(c.relname)) > 0));
END
$function$;

-- Has a rewrite or REINDEX made such a copy valid beside its original? No other node has it.
CREATE OR REPLACE FUNCTION pgaa.is_redundant_copy(index oid) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $function$
BEGIN
    IF NOT pgaa.is_index_copy(index) THEN
        RETURN false;
    END IF;
    RETURN EXISTS (SELECT FROM pg_catalog.pg_index AS x
                     JOIN pg_catalog.pg_index AS original USING (indrelid, indisunique, indisvalid)
                    WHERE x.indexrelid = index AND x.indisvalid
                      -- The functions must not run for the indexes of other tables.
                      AND CASE WHEN original.indrelid = x.indrelid AND NOT pgaa.is_index_copy(original.indexrelid) THEN
                              pg_catalog.substring(pg_catalog.pg_get_indexdef(original.indexrelid), ' USING .*')
                              = pg_catalog.substring(pg_catalog.pg_get_indexdef(index), ' USING .*') END);
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$function$;

-- Drops an abandoned index or a redundant copy on this node, and returns the statement; else NULL.
CREATE OR REPLACE FUNCTION pgaa.drop_invalid_index(index oid) RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET session_replication_role = replica AS $function$
DECLARE
    statement text;
BEGIN
    -- Applications would queue behind an attempt that is bound to fail.
    IF EXISTS (SELECT FROM pg_catalog.pg_locks AS l
                 JOIN pg_catalog.pg_stat_activity AS a ON (a.pid, a.datid) = (l.pid, l.database)
                 JOIN pg_catalog.pg_index AS x ON x.indrelid = l.relation AND x.indexrelid = index
                WHERE a.datname = pg_catalog.current_database() AND a.xact_start < pg_catalog.now() - interval '2 s') THEN
        RETURN NULL;
    ELSIF pgaa.is_redundant_copy(index) OR pgaa.lock_abandoned_index(index) THEN
        statement := pg_catalog.format('DROP INDEX %s', index::regclass);
        EXECUTE statement;
    END IF;
    RETURN statement;
EXCEPTION WHEN lock_not_available OR undefined_table OR invalid_schema_name THEN
    RETURN NULL;
END
$function$;

-- Stops the maintenance of such indexes if they are unique, because they would refuse rows that other nodes accept. REINDEX and
-- DROP INDEX still work. Returns their names.
CREATE OR REPLACE FUNCTION pgaa.disable_abandoned_indexes() RETURNS SETOF text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    index regclass;
BEGIN
    FOR index IN
        SELECT x.indexrelid FROM pg_catalog.pg_index AS x
         WHERE NOT x.indisvalid AND x.indisready AND x.indisunique
           AND EXISTS (SELECT FROM pglogical.replication_set_table AS t WHERE t.set_reloid = x.indrelid)
           AND EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = x.indexrelid AND c.relkind = 'i')
    LOOP
        CONTINUE WHEN NOT pgaa.lock_abandoned_index(index);
        UPDATE pg_catalog.pg_index AS x SET indisready = false WHERE x.indexrelid = index;
        RETURN NEXT index::text;
    END LOOP;
END
$function$;

-- Can this index be the one that a statement of another node creates?
CREATE OR REPLACE FUNCTION pgaa.is_created_by(index oid, change pgaa.schema_change) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pg_catalog.pg_index AS x
                     JOIN pg_catalog.pg_class AS c ON c.oid = x.indexrelid
                    CROSS JOIN pgaa.facts_of(change) AS f(facts)
                    WHERE x.indexrelid = index AND x.indrelid = pgaa.target_of(f.facts) AND change.tag = 'CREATE INDEX'
                      AND coalesce(f.facts -> 'defines' ? c.relname::text, true));
END
$function$;
