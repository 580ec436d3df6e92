-- The event trigger before a statement. docs/design/schema-changes.md

-- Does a statement that changes nothing here go on without the lease? Another node may have just dropped its object, so it waits
-- for an ordinary hand-over, but not for a job. After that the session's next statements don't wait at all.
CREATE OR REPLACE FUNCTION pgaa.skips_schema_lease() RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    setting text := pgaa.secret_setting('lease_busy_at');
    now_s numeric := extract(epoch FROM pg_catalog.clock_timestamp());
BEGIN
    IF now_s - nullif(pg_catalog.current_setting(setting, true), '')::numeric < 10 THEN
        RETURN pgaa.schema_lease_held() IS NULL;
    ELSIF pgaa.await_schema_lease('1 s') THEN
        RETURN false;
    END IF;
    PERFORM pg_catalog.set_config(setting, now_s::text, false);
    RETURN true;
END
$function$;

-- Waits for the lease, and notes what the statement is about to change.
CREATE OR REPLACE FUNCTION pgaa.announce_change(tag text, facts jsonb) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
    SET plan_cache_mode = force_generic_plan
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    held int8;
    term int8;
BEGIN
    IF pgaa.schema_is_local() THEN
        RETURN;
    END IF;
    PERFORM pgaa.remember('outer', tag), pgaa.remember('rewritten', ''), pgaa.remember('unsent', ''), pgaa.remember('dropped', ''),
            pgaa.remember('dropped_fields', '');
    -- If it changes a permanent object after all, it waits for the lease at its end.
    IF facts ?| '{temporary, mentions_temporary}' OR pgaa.statement_is_no_op() AND pgaa.skips_schema_lease() THEN
        RETURN;
    END IF;
    held := pgaa.schema_lease_held();
    PERFORM pgaa.unblock_index_builds(true);
    term := pgaa.need_schema_lease(NOT facts ? 'concurrently');
    -- This node may have yet to build an index of another one. Once a build runs, its locks keep the order.
    FOR attempt IN 1 .. 600 LOOP
        EXIT WHEN NOT pgaa.awaits_index(tag, facts);
        EXIT WHEN NOT EXISTS (SELECT FROM pgaa.schema_index AS i WHERE i.problem IS NULL AND NOT EXISTS (
                                  SELECT FROM pg_catalog.pg_index AS x WHERE NOT x.indisvalid AND x.indexrelid <> ALL (i.known)));
        PERFORM pg_catalog.pg_sleep(0.05);
    END LOOP;
    PERFORM pgaa.unblock_index_builds(false);
    IF term = 0 THEN
        RETURN;
    ELSIF term IS DISTINCT FROM held AND NOT facts ?| '{conditional, or_replace}' THEN
        PERFORM pgaa.refuse_repeated_migration(pgaa.statement_text());
    END IF;
    PERFORM pgaa.refuse_on_newer_server();
    PERFORM pgaa.lock_changed_tables(facts -> 'path' ->> 0) WHERE NOT pgaa.statement_is_no_op();
    IF EXISTS (SELECT FROM pgaa.invalid_index) THEN
        PERFORM pgaa.publish_index_states(false) WHERE NOT facts ? 'concurrently';
        -- After a concurrent build of a unique index has failed, a script may retry it without dropping the invalid index.
        PERFORM pgaa.drop_invalid_index(n.index) FROM pgaa.noted_indexes() AS n
          WHERE tag = 'CREATE INDEX' AND n.is_unique AND facts -> 'defines' ? n.name::text AND n.relation = pgaa.target_of(facts)
            AND pgaa.is_owned_by_author(facts, n.relation);
    END IF;
    IF tag = 'DROP OWNED' OR pg_catalog.starts_with(tag, 'DROP') AND pgaa.have_new_owners(pgaa.named_objects(facts)) THEN
        PERFORM pgaa.publish_owners();
    END IF;
    IF facts ?| '{renames, retyped}' AND facts ? 'relations' THEN
        PERFORM pgaa.note_old_shape(pgaa.target_of(facts));
    END IF;
    IF facts ? 'installs' AND tag = 'ALTER EXTENSION' THEN
        PERFORM pgaa.pause_configuration_tables();
    ELSIF facts ? 'renames_tables' THEN
        PERFORM pgaa.keep_former_names(facts);
    ELSIF facts ?| '{starts, limits, to_integer, to_bigint}' THEN
        PERFORM pgaa.lift_limits(facts, true);
    END IF;
    IF facts ?| '{sets_logged, primary_key}' THEN
        -- For note_unsent().
        PERFORM pgaa.remember('unsent', (
                SELECT pg_catalog.array_agg(c.oid)::text
                  FROM pg_catalog.pg_class AS c
                 WHERE c.oid = ANY (pgaa.with_heirs(ARRAY[pgaa.target_of(facts)])) AND c.relkind = 'r'
                   AND (facts ? 'sets_logged' AND c.oid = pgaa.target_of(facts) AND c.relpersistence = 'u'
                        OR facts ? 'primary_key' AND pgaa.set_of(c.oid) = 'default_insert_only')));
    END IF;
END
$function$;

-- It has no settings of its own, so that the module still finds those of the role.
CREATE OR REPLACE FUNCTION pgaa.begin_change() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
    depth pg_catalog.int4 := pgaa.statement_depth();
    facts pg_catalog.jsonb;
BEGIN
    IF depth OPERATOR(pg_catalog.=) 0 OR pgaa.is_own_statement() THEN
        RETURN;
    END IF;
    facts := pgaa.statement_facts();
    IF depth OPERATOR(pg_catalog.=) 1 THEN
        PERFORM pgaa.announce_change(TG_TAG, facts);
    END IF;
    PERFORM pgaa.drop_memberships(TG_TAG);
END
$function$;

-- The module calls it before EXPLAIN ANALYZE CREATE TABLE AS, which fires no event trigger.
CREATE OR REPLACE FUNCTION pgaa.refuse_explained_table() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF pg_catalog.current_setting('session_replication_role') <> 'replica' AND NOT pgaa.schema_is_local()
       AND EXISTS (SELECT FROM pg_catalog.pg_event_trigger AS t WHERE t.evtfoid = 'pgaa.begin_change'::regproc) THEN
        RAISE EXCEPTION 'EXPLAIN ANALYZE would create this relation on this node alone'
            USING ERRCODE = 'feature_not_supported', HINT = 'Explain its query by itself, or create a temporary table.';
    END IF;
END
$function$;
