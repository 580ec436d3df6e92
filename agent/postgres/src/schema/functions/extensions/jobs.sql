-- The schedulers of pg_cron and pg_partman work on the home only (agent/module/src/session/jobs/).

-- The module lets them work here for so long.
CREATE OR REPLACE FUNCTION pgaa.allow_jobs(length_ms int8) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';

CREATE OR REPLACE FUNCTION pgaa.cron_table(wanted name) RETURNS oid LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT c.oid FROM pg_catalog.pg_extension AS e JOIN pg_catalog.pg_class AS c ON c.oid = ANY (e.extconfig) AND c.relname = wanted
 WHERE e.extname = 'pg_cron'
$function$;

-- Computes an aggregate of the type text over a table's rows, named `j`, with its owner's rights.
CREATE OR REPLACE FUNCTION pgaa.summarize_table(relation oid, aggregate text) RETURNS text
    LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    query text := pg_catalog.format('SELECT ARRAY[%s] FROM ONLY %s AS j', aggregate, relation::regclass);
    owner record;
    answer text[];
BEGIN
    SELECT r.rolname, r.rolsuper INTO owner
      FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_roles AS r ON r.oid = c.relowner WHERE c.oid = relation;
    -- run_as() writes to the catalogs, which would keep the node from being idle.
    IF owner.rolsuper THEN
        EXECUTE query INTO answer;
    ELSE
        SELECT r.row INTO answer FROM pgaa.run_as(owner.rolname, NULL, query, '{}', NULL, NULL) AS r(row);
    END IF;
    RETURN answer[1];
END
$function$;

-- pg_cron's launcher starts the jobs that were due after this time: the last recorded run of any node. The time is not before the last
-- change of a job, which may not have been due earlier. It is at most five minutes ago, which is pg_cron's own limit for catching up. NULL
-- if runs aren't recorded. While the launcher catches up, its own runs don't count.
CREATE OR REPLACE FUNCTION pgaa.jobs_started_until(is_catching_up boolean) RETURNS timestamptz
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET datestyle = 'ISO' AS $function$
DECLARE
    runs oid := pgaa.cron_table('job_run_details');
BEGIN
    IF runs IS NULL OR pg_catalog.current_setting('cron.log_run') <> 'on' THEN
        RETURN NULL;
    END IF;
    RETURN greatest(
        pgaa.summarize_table(CASE WHEN NOT is_catching_up THEN runs END,
            'pg_catalog.concat(coalesce(pg_catalog.max(coalesce(j.start_time, pg_catalog.pg_xact_commit_timestamp(j.xmin))), ''-infinity''))')::timestamptz,
        pgaa.summarize_table(pgaa.cron_table('job'),
            'pg_catalog.concat(coalesce(pg_catalog.max(pg_catalog.pg_xact_commit_timestamp(j.xmin)), ''-infinity''))')::timestamptz,
        pg_catalog.clock_timestamp() - interval '5 minutes');
EXCEPTION WHEN OTHERS THEN
    -- An error would keep the launcher from starting any job.
    RAISE WARNING 'pg_cron can''t start the jobs it has missed: %', SQLERRM;
    RETURN NULL;
END
$function$;

-- The agent calls it again and again, with the last result as `known`. That is NULL if the server has neither scheduler.
CREATE OR REPLACE FUNCTION pgaa.direct_jobs(is_member boolean, is_home boolean, length_ms int8, known text) RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    state text := is_home;
    jobs oid;
BEGIN
    UPDATE pgaa.local AS l SET jobs_follow_home = NOT l.jobs_follow_home WHERE l.jobs_follow_home <> is_member;
    IF pg_catalog.current_setting('shared_preload_libraries') !~ 'pg_cron|pg_partman_bgw' THEN
        RETURN NULL;
    END IF;
    PERFORM pgaa.allow_jobs(CASE WHEN is_home THEN length_ms ELSE 0 END);
    -- pg_cron reads its jobs again after a statement trigger, which replicated rows don't fire.
    jobs := pgaa.cron_table('job');
    IF jobs IS NOT NULL THEN
        state := state || pgaa.summarize_table(jobs,
            'pg_catalog.concat(pg_catalog.count(*), '' '', pg_catalog.sum(pg_catalog.hashtext(j.xmin::text)))');
        PERFORM pgaa.invalidate_relation(jobs) WHERE state IS DISTINCT FROM known;
    END IF;
    RETURN state;
END
$function$;
