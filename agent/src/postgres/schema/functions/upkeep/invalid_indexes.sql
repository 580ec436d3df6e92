-- What a failed CREATE INDEX CONCURRENTLY leaves behind.

-- Drops an index if it is invalid and nobody builds it, and returns the statement; else NULL. A build holds a lock on the table
-- until just before its last commit, and from then on a lock on the index's row of pg_index.
CREATE OR REPLACE FUNCTION pgaa.drop_invalid_index(index oid) RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET session_replication_role = replica AS $function$
DECLARE
    indexed regclass := (SELECT x.indrelid FROM pg_catalog.pg_index AS x WHERE x.indexrelid = index);
    statement text;
BEGIN
    -- Applications would queue behind an attempt that is bound to fail.
    IF indexed IS NULL OR EXISTS (
           SELECT FROM pg_catalog.pg_locks AS l JOIN pg_catalog.pg_stat_activity AS a ON (a.pid, a.datid) = (l.pid, l.database)
            WHERE l.relation = indexed AND a.datname = pg_catalog.current_database()
              AND (l.mode = 'ShareUpdateExclusiveLock' OR a.xact_start < pg_catalog.now() - interval '2 s')) THEN
        RETURN NULL;
    END IF;
    -- Takes SHARE UPDATE EXCLUSIVE and changes nothing. LOCK refuses materialized views.
    EXECUTE pg_catalog.format('ALTER TABLE %s RESET (pgaa_never_set)', indexed);
    SELECT pg_catalog.format('DROP INDEX %s', x.indexrelid::regclass) INTO statement
      FROM pg_catalog.pg_index AS x WHERE x.indexrelid = index AND NOT x.indisvalid FOR UPDATE NOWAIT;
    IF FOUND THEN
        EXECUTE statement;
    END IF;
    RETURN statement;
EXCEPTION WHEN lock_not_available OR undefined_table OR invalid_schema_name THEN
    RETURN NULL;
END
$function$;

-- Can this index be the one that a statement of another node creates? Older modules can't tell.
CREATE OR REPLACE FUNCTION pgaa.is_created_by(index oid, change pgaa.schema_change) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF pg_catalog.to_regproc('pgaa.facts_of') IS NULL THEN
        RETURN true;
    END IF;
    RETURN EXISTS (SELECT FROM pg_catalog.pg_index AS x
                     JOIN pg_catalog.pg_class AS c ON c.oid = x.indexrelid
                    CROSS JOIN pgaa.facts_of(change) AS f(facts)
                    WHERE x.indexrelid = index AND x.indrelid = pgaa.target_of(f.facts) AND change.tag = 'CREATE INDEX'
                      AND coalesce(f.facts -> 'defines' ? c.relname::text, true));
END
$function$;
