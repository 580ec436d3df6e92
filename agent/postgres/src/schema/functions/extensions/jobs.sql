-- The schedulers of pg_cron and pg_partman work on the home only (agent/module/src/session/jobs.rs).

-- The module lets them work here for so long.
CREATE OR REPLACE FUNCTION pgaa.allow_jobs(length_ms int8) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';

-- The agent calls it again and again, with the last result as `known`. That is NULL if the server has neither scheduler.
CREATE OR REPLACE FUNCTION pgaa.direct_jobs(is_member boolean, is_home boolean, length_ms int8, known text) RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    state text := is_home;
    jobs record;
    query text;
    print text[];
BEGIN
    UPDATE pgaa.local AS l SET jobs_follow_home = NOT l.jobs_follow_home WHERE l.jobs_follow_home <> is_member;
    IF pg_catalog.current_setting('shared_preload_libraries') !~ 'pg_cron|pg_partman_bgw' THEN
        RETURN NULL;
    END IF;
    PERFORM pgaa.allow_jobs(CASE WHEN is_home THEN length_ms ELSE 0 END);
    -- pg_cron reads its jobs again after a statement trigger, which replicated rows don't fire.
    FOR jobs IN SELECT c.oid, r.rolname AS owner, r.rolsuper FROM pg_catalog.pg_extension AS e
                  JOIN pg_catalog.pg_class AS c ON c.oid = ANY (e.extconfig) AND c.relname = 'job'
                  JOIN pg_catalog.pg_roles AS r ON r.oid = c.relowner WHERE e.extname = 'pg_cron' LOOP
        query := pg_catalog.format(
            'SELECT ARRAY[pg_catalog.concat(pg_catalog.count(*), '' '', pg_catalog.sum(pg_catalog.hashtext(j.xmin::text)))] FROM ONLY %s AS j',
            jobs.oid::regclass);
        -- run_as() writes to the catalogs, which would keep the node from being idle.
        IF jobs.rolsuper THEN
            EXECUTE query INTO print;
        ELSE
            SELECT r.row INTO print FROM pgaa.run_as(jobs.owner, NULL, query, '{}', NULL, NULL) AS r(row);
        END IF;
        state := state || print[1];
        PERFORM pgaa.invalidate_relation(jobs.oid) WHERE state IS DISTINCT FROM known;
    END LOOP;
    RETURN state;
END
$function$;
