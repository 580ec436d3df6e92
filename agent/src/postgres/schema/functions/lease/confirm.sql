-- The check of the schema lease at COMMIT.

-- Apply workers that wait for a table would write to it when it has another name, although their rows may belong to the one
-- that has its name then. They begin again when this transaction has ended, and look for the name.
CREATE OR REPLACE FUNCTION pgaa.end_streams_waiting_for(tables oid[]) RETURNS void
    LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $function$
SELECT pg_catalog.pg_stat_clear_snapshot();
SELECT pg_catalog.pg_terminate_backend(l.pid)
  FROM pg_catalog.pg_locks AS l
  JOIN pg_catalog.pg_stat_activity AS a ON a.pid = l.pid AND a.backend_type ~ '^pglogical apply'
 WHERE NOT l.granted AND l.locktype = 'relation' AND l.mode = 'RowExclusiveLock' AND l.relation = ANY (tables)
$function$;

CREATE OR REPLACE FUNCTION pgaa.confirm_lease() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.check_schema_lease(NEW.term);
    DELETE FROM pgaa.schema_commit;
    IF pgaa.remembered('renamed') <> '' THEN
        PERFORM pgaa.end_streams_waiting_for(pgaa.remembered('renamed')::oid[]);
    END IF;
    RETURN NULL;
END
$function$;

-- Fails where the lease `term` is not this node's any more. For the end of a transaction: what is
-- checked here has three seconds to commit before another node can get the lease.
CREATE OR REPLACE FUNCTION pgaa.check_schema_lease(term int8) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    IF term = pgaa.schema_lease_held() THEN
        RETURN;
    ELSIF term = 0 AND (SELECT u.last_value < 0 FROM pgaa.schema_lease_until AS u) THEN
        RETURN;
    END IF;
    RAISE EXCEPTION USING
        ERRCODE = 'serialization_failure',
        MESSAGE = 'the schema lease was lost before this transaction could commit',
        HINT = 'Run the transaction again.';
END
$function$;
