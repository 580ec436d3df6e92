-- The check of the schema lease at COMMIT.

CREATE OR REPLACE FUNCTION pgaa.confirm_lease() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.check_schema_lease(NEW.term);
    PERFORM pgaa.restate_overtaken(NEW.node, nullif(pgaa.remembered('first_steps'), '')::int8);
    DELETE FROM pgaa.schema_commit;
    IF pgaa.remembered('first_removal') <> '' THEN
        PERFORM pgaa.note_replacements(NEW.node, pgaa.remembered('first_removal')::int8);
    END IF;
    RETURN NULL;
END
$function$;

-- Fails where the lease `term` is not this node's any more. For the end of a transaction: what is
-- checked here has three seconds to commit before another node can get the lease.
CREATE OR REPLACE FUNCTION pgaa.check_schema_lease(term int8) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    -- The agent resumes an expired lease when the majority is back, or closes it.
    FOR attempt IN 1..600 LOOP
        EXIT WHEN pgaa.schema_lease_held() IS NOT NULL OR term IS DISTINCT FROM pg_catalog.pg_sequence_last_value('pgaa.schema_lease_term')
               OR pg_catalog.pg_sequence_last_value('pgaa.schema_lease_until') <= 0;
        PERFORM pg_catalog.pg_sleep(0.05);
    END LOOP;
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
