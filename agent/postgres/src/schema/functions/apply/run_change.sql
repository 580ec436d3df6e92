-- The trigger that runs a schema change when its row arrives.

-- The table whose policies would hide rows from its owner, or refuse them, where all rows are written that the author of a
-- change has.
CREATE OR REPLACE FUNCTION pgaa.policies_forced(change pgaa.schema_change, facts jsonb) RETURNS regclass LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT c.oid FROM pg_catalog.pg_class AS c
             WHERE c.relforcerowsecurity AND c.oid = pg_catalog.to_regclass(CASE
                   WHEN change.tag IN ('UPDATE', 'DELETE') THEN change.rewritten[1]
                   WHEN change.tag = 'INSERT' THEN pgaa.fact(facts, 'relations') END));
END
$function$;

-- On receivers: runs a statement of another node, in the place that it has in the stream. BEFORE, because
-- pglogical never closes the table for an AFTER trigger, and PostgreSQL would log that each time.
CREATE OR REPLACE FUNCTION pgaa.run_change() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    facts jsonb;
    schema text;
    relation text;
    forced regclass;
    failed pg_catalog.pg_class;
    attempts text[] := '{}';
    last_entry int8;
    has_run boolean := false;
    lent text[];
    item text;
    detail text;
BEGIN
    -- A node that joins copies this table with all others.
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()) AS a
                    WHERE a.backend_type ~ '^pglogical apply') THEN
        RETURN NEW;
    END IF;
    facts := pgaa.facts_of(NEW);
    IF NOT pgaa.take_turn(NEW, facts) THEN
        RETURN NULL;
    END IF;
    -- Each node runs the statement, so the rows that it writes aren't relayed (agent/module/src/mesh/mark.rs).
    PERFORM pg_catalog.pg_logical_emit_message(true, 'pgaa.trigger_begin', '');
    LOOP
        BEGIN
            forced := CASE WHEN NEW.tag IN ('INSERT', 'UPDATE', 'DELETE') THEN pgaa.policies_forced(NEW, facts) END;
            IF forced IS NOT NULL THEN
                EXECUTE pg_catalog.format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', forced);
            END IF;
            PERFORM pgaa.run_statement(NEW, facts);
            IF forced IS NOT NULL THEN
                EXECUTE pg_catalog.format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', forced);
            END IF;
            has_run := true;
            EXIT;
        EXCEPTION
        -- The second: a value that its author didn't know, and that a cast or an expression can't take.
        WHEN integrity_constraint_violation OR data_exception THEN
            GET STACKED DIAGNOSTICS schema = SCHEMA_NAME, relation = TABLE_NAME;
            relation := CASE WHEN relation = '' THEN pgaa.target_name(facts)
                             ELSE pg_catalog.format('%I.%I', schema, relation) END;
            IF NEW.tag = 'INSERT' THEN
                -- All rows of a table that has got a primary key. Some have come by themselves meanwhile.
                PERFORM pgaa.compare_whole(relation);
                EXIT;
            END IF;
            -- Code of the author may have written the error: it must not name tables of others.
            failed := (SELECT c FROM pg_catalog.pg_class AS c
                        WHERE c.oid = pg_catalog.to_regclass(relation) AND pg_catalog.pg_has_role(NEW.author, c.relowner, 'USAGE')
                          AND pg_catalog.cardinality(pg_catalog.array_positions(attempts, relation)) < 5);
            attempts := attempts || relation;
            last_entry := coalesce(last_entry, (SELECT pg_catalog.max(r.id) FROM pgaa.repairs AS r), 0);
            IF failed.relkind = 'm' AND pg_catalog.cardinality(attempts) = 1 AND pgaa.sends_view(failed.oid) THEN
                PERFORM pgaa.empty_view(failed.oid, SQLERRM);
            ELSIF failed.relkind = 'm' AND pg_catalog.cardinality(attempts) = 1 THEN
                PERFORM FROM pgaa.run_as(pg_catalog.pg_get_userbyid(failed.relowner), NULL, 'REFRESH MATERIALIZED VIEW ' || relation, NULL, NULL, NULL);
            ELSIF failed.oid IS NULL OR failed.relkind NOT IN ('r', 'p')
                  OR NOT pgaa.remove_suspects(failed.oid, NEW, facts ? 'primary_key' AND failed.oid = pgaa.target_of(facts)) THEN
                -- The agent tries it beside the streams, and says which rows have to be corrected.
                INSERT INTO pgaa.schema_index (node, number, problem) VALUES (NEW.node, NEW.number, SQLERRM);
                EXIT;
            END IF;
        WHEN syntax_error_or_access_rule_violation OR invalid_schema_name OR object_not_in_prerequisite_state THEN
            IF SQLSTATE = '42P17' AND NOT facts ? 'assume_immutable' THEN
                -- See agent/module/src/session/statement/volatility.rs.
                facts := facts || '{"assume_immutable": []}';
                CONTINUE;
            ELSIF SQLSTATE = '55000' AND pgaa.awaits_index(NEW.tag, facts) THEN
                RAISE;
            ELSIF NEW.tag = 'UPDATE' THEN
                -- The values of a new column. Their owner may have no right to write them.
                PERFORM pgaa.compare_whole(NEW.rewritten[1]);
                EXIT;
            END IF;
            IF lent IS NULL THEN
                lent := pgaa.lend_rights(NEW);
                CONTINUE WHEN lent <> '{}';
            END IF;
            CONTINUE WHEN SQLSTATE = '42704' AND pgaa.revive_roles(facts, SQLERRM);
            -- It needs what could not be done here, or an index that a failed CREATE INDEX CONCURRENTLY has left on its
            -- node.
            IF NOT (NEW.tag = 'ALTER INDEX' AND SQLSTATE = '42P01' OR pgaa.needs_failed_change(facts)) THEN
                GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
                PERFORM pgaa.fail_change(NEW, SQLSTATE, SQLERRM, detail);
            END IF;
            INSERT INTO pgaa.schema_index (node, number, problem) VALUES (NEW.node, NEW.number, SQLERRM);
            EXIT;
        -- Users' code, such as a function in an index, has raised an error on this node.
        WHEN raise_exception OR assert_failure THEN
            INSERT INTO pgaa.schema_index (node, number, problem) VALUES (NEW.node, NEW.number, SQLERRM);
            EXIT;
        WHEN OTHERS THEN
            facts := facts || pg_catalog.jsonb_build_object('shortages', pgaa.fact_values(facts, 'shortages') || SQLSTATE);
            CONTINUE WHEN pgaa.resource_settings(NEW.settings, pgaa.fact_values(facts, 'shortages')) IS NOT NULL;
            GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
            PERFORM pgaa.fail_change(NEW, SQLSTATE, SQLERRM, detail);
        END;
    END LOOP;
    FOREACH item IN ARRAY coalesce(lent, '{}') LOOP
        EXECUTE pgaa.role_statement(NEW.author, item, NULL);
    END LOOP;
    PERFORM pgaa.return_suspects(NEW, has_run, last_entry) WHERE last_entry IS NOT NULL;
    PERFORM pg_catalog.pg_logical_emit_message(true, 'pgaa.trigger_end', ''), pgaa.note_order(NEW);
    RETURN NEW;
END
$function$;
