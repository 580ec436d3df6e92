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

-- Waits until a majority knows that this transaction commits. Fails where the lease `term` is not this node's any more. What is
-- checked here has three seconds to commit before another node can get the lease.
CREATE OR REPLACE FUNCTION pgaa.check_schema_lease(term int8) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    began timestamptz := pg_catalog.clock_timestamp();
    ticket int8 := (SELECT greatest(r.last_value, a.last_value) + 1
                      FROM pgaa.schema_commits_requested AS r, pgaa.schema_commits_announced AS a);
BEGIN
    -- The agent resumes an expired lease when the majority is back, or closes it.
    WHILE term = pg_catalog.pg_sequence_last_value('pgaa.schema_lease_term') AND pg_catalog.pg_sequence_last_value('pgaa.schema_lease_until') > 0
          AND pg_catalog.clock_timestamp() < began + interval '30 s' LOOP
        IF pg_catalog.pg_sequence_last_value('pgaa.schema_commits_announced') >= ticket AND term = pgaa.schema_lease_held() THEN
            RETURN;
        END IF;
        -- Repeated in each iteration, because a concurrent transaction may overwrite it with a lower ticket.
        PERFORM pg_catalog.setval('pgaa.schema_commits_requested', ticket) FROM pgaa.schema_commits_requested AS r WHERE r.last_value < ticket;
        PERFORM pg_catalog.pg_sleep(0.001);
    END LOOP;
    IF term = 0 AND (SELECT u.last_value < 0 FROM pgaa.schema_lease_until AS u) THEN
        RETURN;
    ELSIF pg_catalog.clock_timestamp() >= began + interval '30 s' THEN
        RAISE EXCEPTION USING
            ERRCODE = 'serialization_failure',
            MESSAGE = 'the schema can''t be changed now: no majority has confirmed the schema lease within 30 s',
            HINT = pgaa.schema_lease_hint();
    END IF;
    RAISE EXCEPTION USING
        ERRCODE = 'serialization_failure',
        MESSAGE = 'the schema lease was lost before this transaction could commit',
        HINT = 'Run the transaction again.';
END
$function$;

-- The agent's side of check_schema_lease(). Returns the ticket of a commit that is to be announced, the number of this node's newest
-- change, and whether several transactions use the lease. The last two are read after the ticket, so they cover all transactions up to it.
CREATE OR REPLACE FUNCTION pgaa.await_schema_commit(patience interval) RETURNS TABLE (ticket int8, change int8, is_concurrent boolean)
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    deadline timestamptz := pg_catalog.clock_timestamp() + patience;
BEGIN
    LOOP
        SELECT r.last_value INTO ticket FROM pgaa.schema_commits_requested AS r, pgaa.schema_commits_announced AS a WHERE r.last_value > a.last_value;
        EXIT WHEN FOUND OR pg_catalog.clock_timestamp() >= deadline;
        PERFORM pg_catalog.pg_sleep(0.001);
    END LOOP;
    IF ticket IS NOT NULL THEN
        RETURN QUERY
        SELECT ticket, coalesce(pg_catalog.pg_sequence_last_value('pgaa.schema_change_number'), 0), pg_catalog.count(*) > 1
          FROM pg_catalog.pg_locks AS l
         WHERE l.relation = 'pgaa.schema_lease_use'::regclass AND l.mode = 'RowExclusiveLock' AND l.granted
           AND l.database = (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = pg_catalog.current_database());
    END IF;
END
$function$;
