-- On receivers: runs a statement of another node.
CREATE OR REPLACE FUNCTION pgaa.run_statement(change pgaa.schema_change, facts jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    keeps_range boolean;
BEGIN
    IF change.tag = 'DELETE' THEN
        PERFORM pgaa.discard_rows(pg_catalog.to_regclass(change.rewritten[1]));
        RETURN;
    ELSIF facts ? 'removes' AND change.tag IN ('ALTER TABLE', 'DROP DOMAIN', 'DROP INDEX', 'DROP TYPE')
          AND pgaa.abandon_failed_changes(facts) AND facts ? 'detaches' THEN
        RETURN;
    END IF;
    IF change.tag = 'CREATE INDEX' AND facts ? 'concurrently' THEN
        INSERT INTO pgaa.schema_index (node, number) VALUES (change.node, change.number);
        DELETE FROM pgaa.invalid_index AS i WHERE facts -> 'defines' ? i.name::text AND i.relation = pgaa.target_of(facts);
        RETURN;
    ELSIF pgaa.awaits_index(change.tag, facts) AND NOT pgaa.outwait_index(change.tag, facts) THEN
        RAISE EXCEPTION 'indexes that were created before are not ready yet'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    ELSIF facts ?| '{concurrently, detaches}' THEN
        PERFORM pgaa.apply_first_step(facts);
        IF facts ? 'concurrently' THEN
            RETURN;
        END IF;
    ELSIF facts ? 'defines' AND NOT facts ? 'renames' AND EXISTS (SELECT FROM pgaa.invalid_index) THEN
        PERFORM pgaa.free_index_names(facts);
    ELSIF facts ? 'event_triggers' THEN
        -- Earlier releases left each node its own.
        IF change.tag = 'CREATE EVENT TRIGGER' THEN
            EXECUTE pg_catalog.format('DROP EVENT TRIGGER IF EXISTS %I', pgaa.fact(facts, 'event_triggers'));
        ELSIF NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger AS t WHERE facts -> 'event_triggers' ? t.evtname::text) THEN
            RETURN;
        END IF;
    END IF;
    IF change.tag = 'CREATE MATERIALIZED VIEW' AND NOT facts ? 'no_data' THEN
        PERFORM pgaa.fill_named_views(facts);
    END IF;
    IF facts ? 'renames_tables' THEN
        PERFORM pgaa.keep_former_names(facts);
    END IF;
    IF facts ? 'validates' THEN
        PERFORM pgaa.adopt_validation(facts) WHERE pgaa.author_had_all_rows(change, pgaa.target_of(facts));
    END IF;
    -- A sequence without a range of this node is the same on all nodes.
    IF change.tag = 'ALTER SEQUENCE' OR facts ? 'identity' THEN
        keeps_range := EXISTS (SELECT FROM pgaa.altered_sequences(facts) AS a WHERE a.name = '' OR facts -> 'identity' ? a.name);
    END IF;
    IF facts ?| '{to_integer, to_bigint}' THEN
        PERFORM pgaa.lift_limits(facts, false);
    END IF;
    PERFORM pgaa.remember('blocks', coalesce(pgaa.sent_value(change.settings, 'blocks'), 'false'));
    PERFORM pgaa.adopt_settings(change.author,
                                change.settings || pgaa.resource_settings(change.settings, pgaa.fact_values(facts, 'shortages')));
    -- Its author had them checked, perhaps against his temporary tables.
    PERFORM pg_catalog.set_config('check_function_bodies', 'off', true);
    PERFORM pg_catalog.set_config('pgaa.author', change.ordinal::text, true),
            pg_catalog.set_config('pgaa.keeps_range', CASE WHEN keeps_range THEN 'on' ELSE '' END, true);
    IF facts ? 'assume_immutable' THEN
        PERFORM pg_catalog.set_config('pgaa.assume_immutable', 'on', true);
    END IF;
    PERFORM FROM pgaa.run_as(change.author, pgaa.fact(facts, 'path'), change.statement, NULL, NULL, NULL);
    PERFORM pg_catalog.set_config('pgaa.author', '', true);
    IF change.tag = 'DROP TABLE' THEN
        -- Partitions that could not be attached here.
        PERFORM pgaa.run_as(change.author, NULL, 'DROP TABLE ' || r.name, NULL, NULL, NULL)
           FROM pg_catalog.unnest(change.rewritten) AS r(name)
          WHERE pg_catalog.to_regclass(r.name) IS NOT NULL;
    END IF;
    IF facts ? 'renames_tables' THEN
        PERFORM pgaa.rename_suspects();
    END IF;
    IF change.seen ? 'steps' OR change.tag = 'ALTER SCHEMA' THEN
        -- An older author sends no steps.
        PERFORM pgaa.pause_writers(change.tag, coalesce(change.seen -> 'steps', (
            SELECT pg_catalog.jsonb_agg(pg_catalog.jsonb_build_object('table', pgaa.name_of(c.oid))) FROM pg_catalog.pg_class AS c
             WHERE c.relkind = 'r' AND c.relnamespace = pg_catalog.to_regnamespace(pg_catalog.quote_ident(pgaa.fact(facts, 'new_name'))))));
    END IF;
    IF change.tag = 'CREATE SCHEMA' OR facts ? 'sets_owner' THEN
        PERFORM pgaa.note_owners(ARRAY(SELECT c.object FROM pgaa.changed_owners() AS c
                                        WHERE pg_catalog.age(c.changed_by) <= 0));
    END IF;
END
$function$;
