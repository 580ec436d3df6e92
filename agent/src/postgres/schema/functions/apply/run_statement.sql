-- On receivers: runs a statement of another node.
CREATE OR REPLACE FUNCTION pgaa.run_statement(change pgaa.schema_change, facts jsonb, seen text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    renamed text;
    one text;
    keeps_range boolean;
BEGIN
    IF change.tag = 'DELETE' THEN
        PERFORM pgaa.make_way(change.rewritten[1], change, true);
        RETURN;
    ELSIF facts ? 'removes' AND change.tag IN ('ALTER TABLE', 'DROP DOMAIN', 'DROP INDEX', 'DROP TYPE')
          AND pgaa.abandon_failed_changes(facts) AND facts ? 'detaches' THEN
        RETURN;
    END IF;
    IF change.tag = 'CREATE INDEX' AND facts ? 'concurrently' THEN
        INSERT INTO pgaa.schema_index (node, number) VALUES (change.node, change.number);
        RETURN;
    ELSIF pgaa.awaits_index(change.tag, facts) THEN
        -- Not a wait here: the build would wait for this transaction.
        RAISE EXCEPTION 'indexes that were created before are not ready yet'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    ELSIF facts ? 'event_triggers' THEN
        -- Earlier releases left each node its own.
        IF change.tag = 'CREATE EVENT TRIGGER' THEN
            EXECUTE pg_catalog.format('DROP EVENT TRIGGER IF EXISTS %I', pgaa.fact(facts, 'event_triggers'));
        ELSIF NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger AS t WHERE facts -> 'event_triggers' ? t.evtname::text) THEN
            RETURN;
        END IF;
    END IF;
    IF change.tag = 'ALTER TABLE' AND facts ? 'renames_tables' THEN
        renamed := pgaa.target_name(facts);
    END IF;
    PERFORM pg_catalog.set_config('lock_timeout', '3s', true);
    IF change.tag = 'DROP TABLE' THEN
        PERFORM pgaa.keep_dropped_rows(facts, seen);
    END IF;
    IF change.tag = 'CREATE MATERIALIZED VIEW' AND NOT facts ? 'no_data' THEN
        PERFORM pgaa.fill_named_views(facts);
    END IF;
    -- Whoever writes to them now has late rows.
    FOREACH one IN ARRAY pg_catalog.array_remove(change.rewritten || renamed, NULL) LOOP
        CONTINUE WHEN change.tag = 'DROP TABLE' OR NOT EXISTS (
            SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = pg_catalog.to_regclass(one) AND c.relkind = 'r');
        PERFORM pg_catalog.set_config('lock_timeout', '3s', true);
        EXECUTE pg_catalog.format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE', pg_catalog.to_regclass(one));
        -- This resets all settings at its end.
        PERFORM pgaa.keep_late_rows(one, seen);
    END LOOP;
    IF facts ? 'renames_tables' THEN
        PERFORM pgaa.keep_former_names(facts);
    END IF;
    IF renamed IS NOT NULL THEN
        -- They arrive elsewhere under the old name.
        INSERT INTO pgaa.schema_dropped_row (name, types, key)
        SELECT k.name, k.types, l.key
          FROM pgaa.keys_of(ARRAY[pg_catalog.to_regclass(renamed)::oid]) AS k
          JOIN pgaa.schema_late_row AS l ON l.relation = k.relation;
    END IF;
    -- A sequence without a range of this node is the same on all nodes.
    IF change.tag = 'ALTER SEQUENCE' THEN
        keeps_range := EXISTS (SELECT FROM pg_catalog.pg_sequence AS q
                                WHERE q.seqrelid = (SELECT pgaa.target_of(facts))
                                  AND greatest(q.seqmax, 0) - greatest(q.seqmin, 0) IN (254, 16777214, 70368744177662));
    END IF;
    IF facts ?| '{to_integer, to_bigint}' THEN
        PERFORM pgaa.widen_retyped(facts);
    END IF;
    -- A third node may have sent rows with the new names before this arrives. So all rows are compared.
    IF change.tag IN ('ALTER TABLE', 'ALTER TYPE') AND facts ? 'new_name' AND pgaa.was_renamed(pgaa.fact(facts, 'new_name')) THEN
        seen := '-infinity';
    END IF;
    PERFORM pgaa.adopt_settings(change.author, change.settings);
    -- Its author had them checked, perhaps against his temporary tables.
    PERFORM pg_catalog.set_config('check_function_bodies', 'off', true);
    -- Behind a session that holds the table for long all others would queue. The apply worker tries again, and
    -- lets them through in between.
    PERFORM pg_catalog.set_config('lock_timeout', '3s', true);
    PERFORM pg_catalog.set_config('pgaa.author', change.ordinal::text, true), pg_catalog.set_config('pgaa.seen', seen, true),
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
        -- Of tables that are only called like those.
        DELETE FROM pgaa.repairs AS r
         WHERE pg_catalog.age(r.xmin) <= 0 AND r.rule ~ 'has dropped the table' AND pg_catalog.to_regclass(r.relation) IS NOT NULL;
    END IF;
    IF facts ? 'renames_tables' THEN
        PERFORM pgaa.rename_suspects();
        IF change.tag = 'ALTER SCHEMA' THEN
            PERFORM pg_catalog.set_config('lock_timeout', '3s', true);
            PERFORM pgaa.follow_renamed_schemas();
            PERFORM pg_catalog.set_config('lock_timeout', '0', true);
        END IF;
        -- A partitioned table may have replaced one that this transaction has dropped, and gets its late rows.
        DELETE FROM pgaa.repairs AS r
         USING pg_catalog.pg_class AS c
         WHERE pg_catalog.age(r.xmin) <= 0 AND r.rule ~ 'has dropped the table'
           AND c.oid = pg_catalog.to_regclass(r.relation) AND c.relkind = 'p'
           AND pgaa.put_into_partition(r.relation, r.before::text);
    END IF;
    IF change.tag = 'CREATE SCHEMA' OR facts ? 'sets_owner' THEN
        PERFORM pgaa.note_owners(ARRAY(SELECT c.object FROM pgaa.changed_owners() AS c
                                        WHERE pg_catalog.age(c.changed_by) <= 0));
    END IF;
END
$function$;
