-- The event triggers after a statement.

-- CONCURRENTLY commits in between, and what begin_change() has noted is gone. Such a statement is always sent
-- by itself. The other nodes drop and detach in the ordinary way, which takes a short lock.
CREATE OR REPLACE FUNCTION pgaa.note_concurrent() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    sent record := pgaa.mask(pg_catalog.current_query(), pg_catalog.current_setting('pgaa.caller_strings') = 'off');
    context text;
BEGIN
    GET DIAGNOSTICS context = PG_CONTEXT;
    -- No function has run it: else the text is that of its caller.
    IF sent.masked !~* '^[[:space:];]*(create|drop|alter)[[:>:]].*[[:<:]]concurrently[[:>:]]'
       OR pg_catalog.split_part(context, pg_catalog.chr(10), -1) !~ 'end_(change|drop)[(][)]' THEN
        RAISE EXCEPTION 'the text of this statement was lost while it ran'
            USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Call no function in it that runs RESET ALL.';
    END IF;
    PERFORM pgaa.remember('depth', '1'), pgaa.remember('rewritten', ''),
            pgaa.remember('statement', pgaa.unmask(
                CASE WHEN sent.masked ~* '^[[:space:];]*create' THEN sent.masked
                     ELSE pg_catalog.regexp_replace(sent.masked, '[[:<:]]concurrently[[:>:]]', ' ', 'i') END, sent.parts));
END
$function$;

-- After a statement, on the node where it was run and on all others.
CREATE OR REPLACE FUNCTION pgaa.follow_statement(tag text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
    SET plan_cache_mode = force_generic_plan
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    applied boolean := pg_catalog.current_setting('session_replication_role') = 'replica';
    author text := nullif(pg_catalog.current_setting('pgaa.author', true), '');
    depth int4 := coalesce(nullif(pgaa.remembered('depth'), ''), '0');
    relations oid[];
    found record;
BEGIN
    IF applied AND author IS NULL
       OR NOT applied AND (pgaa.stays_here(tag) OR pgaa.schema_is_local()) THEN
        IF NOT applied AND tag ~ '^ALTER' AND pg_catalog.current_query() ~* '[[:<:]]owner[[:space:]]+to[[:>:]]'
           AND EXISTS (SELECT FROM pg_catalog.pg_event_trigger_ddl_commands() AS c WHERE c.schema_name IS DISTINCT FROM 'pgaa') THEN
            -- It is to stay here.
            PERFORM pgaa.note_owners(pgaa.objects_in(pg_catalog.current_query()));
        END IF;
        RETURN;
    END IF;
    SELECT pg_catalog.count(*) FILTER (WHERE NOT t.temporary) AS permanent,
           pg_catalog.count(*) FILTER (WHERE t.temporary) AS temporary,
           pg_catalog.array_agg(coalesce(x.indrelid, c.objid)) FILTER (
               WHERE NOT t.temporary AND c.classid = 'pg_catalog.pg_class'::pg_catalog.regclass) AS objects,
           pg_catalog.array_agg(c.objid) FILTER (
               WHERE NOT t.temporary AND c.command_tag IN ('CREATE SEQUENCE', 'ALTER SEQUENCE')) AS created
      INTO found
      FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
      LEFT JOIN pg_catalog.pg_index AS x ON x.indexrelid = c.objid
     CROSS JOIN LATERAL (SELECT coalesce(c.schema_name, '') ~ '^pg_(temp|toast_temp)'
                                OR pg_catalog.pg_my_temp_schema() <> 0 AND pgaa.is_of_temporary(c.classid, c.objid)
                            OFFSET 0) AS t(temporary)
     WHERE coalesce(c.schema_name, '') NOT IN ('pgaa', 'pglogical');
    IF depth > 1 THEN
        -- The other nodes get the rows that the query has found, and don't run it.
        IF pgaa.remembered('outer') IN ('CREATE TABLE AS', 'SELECT INTO') AND found.permanent > 0 THEN
            RAISE EXCEPTION 'the query of this % changes the schema', pgaa.remembered('outer')
                USING ERRCODE = 'feature_not_supported', HINT = 'Call the function that does so in a statement before it.';
        END IF;
        PERFORM pgaa.remember('depth', (depth - 1)::text);
        RETURN;
    ELSIF depth = 0 AND NOT applied AND found.permanent > 0 THEN
        PERFORM pgaa.note_concurrent();
    END IF;
    IF applied AND tag = 'ALTER TYPE' THEN
        PERFORM pgaa.note_changed_tables(pgaa.relations_using(
                    ARRAY(SELECT c.objid FROM pg_catalog.pg_event_trigger_ddl_commands() AS c)));
    END IF;
    IF applied AND coalesce(found.objects, found.created) IS NOT NULL AND NOT pgaa.leaves_rows_alone(tag) THEN
        relations := pgaa.with_heirs(found.objects);
        IF tag <> 'CREATE INDEX' THEN
            -- What this changes fires the event trigger again.
            PERFORM pg_catalog.set_config('pgaa.author', '', true);
            PERFORM pgaa.follow_change(tag, relations, found.created, author::int4);
            PERFORM pg_catalog.set_config('pgaa.author', author, true);
        END IF;
        PERFORM pgaa.note_changed_tables(relations);
    -- DROP is told by another event.
    ELSIF NOT applied AND (pgaa.names_no_objects(tag) OR found.permanent > 0 AND tag !~ '^DROP') THEN
        PERFORM pgaa.publish_change(tag, found.objects, found.created, found.temporary > 0);
    END IF;
    -- Until here, what these functions change belongs to the statement.
    PERFORM pgaa.remember('depth', '0');
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.end_change() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
    noted pg_catalog.text;
BEGIN
    IF pgaa.ignores_statement() THEN
        noted := pgaa.remember('ignored', '');
    ELSIF pgaa.remembered('ignored') OPERATOR(pg_catalog.=) 'check' THEN
        noted := pgaa.remember('ignored', '');
        IF TG_TAG OPERATOR(pg_catalog.=) 'CREATE INDEX' THEN
            PERFORM pgaa.refuse_untrusted_code() FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
              WHERE c.schema_name OPERATOR(pg_catalog.<>) 'pg_temp';
        END IF;
    ELSIF pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.<>) 'replica' THEN
        noted := pgaa.refuse_untrusted_code();
        noted := pgaa.note_settings();
        PERFORM pgaa.refuse_while_joining(TG_TAG, false);
        PERFORM pgaa.follow_statement(TG_TAG);
    ELSIF pg_catalog.current_setting('pgaa.author', true) OPERATOR(pg_catalog.<>) '' THEN
        PERFORM pgaa.follow_statement(TG_TAG);
    END IF;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.follow_drop(tag text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
    SET plan_cache_mode = force_generic_plan
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    found record;
BEGIN
    IF tag !~ '^DROP' OR pgaa.names_no_objects(tag) OR pgaa.stays_here(tag) OR pgaa.schema_is_local() THEN
        RETURN;
    ELSIF coalesce(pgaa.remembered('depth'), '') IN ('', '0') THEN
        PERFORM pgaa.note_concurrent();
    ELSIF pgaa.remembered('depth') <> '1' THEN
        RETURN;
    END IF;
    SELECT pg_catalog.string_agg(o.object_identity, ', ') FILTER (WHERE NOT o.is_temporary) AS permanent,
           pg_catalog.bool_or(o.is_temporary) AS temporary
      INTO found
      FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
     WHERE o.original AND coalesce(o.schema_name, '') NOT IN ('pgaa', 'pglogical');
    IF found.permanent IS NOT NULL THEN
        PERFORM pgaa.remember('rewritten', (
                    SELECT coalesce(pg_catalog.string_agg(o.object_identity, pg_catalog.chr(10)), '')
                      FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
                     WHERE tag = 'DROP TABLE' AND o.object_type = 'table' AND NOT o.original
                       AND pg_catalog.strpos(o.object_identity, pg_catalog.chr(10)) = 0));
        -- The other nodes don't have the temporary ones.
        IF found.temporary THEN
            PERFORM pgaa.remember('statement', pg_catalog.concat_ws(' ', tag, found.permanent,
                pg_catalog.substring(pgaa.remembered('statement'), '(?i)cascade[[:space:];]*$')));
        END IF;
        PERFORM pgaa.publish_change(tag, NULL, NULL, false);
    END IF;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.end_drop() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER AS $function$
BEGIN
    IF pgaa.ignores_statement() THEN
        RETURN;
    ELSIF EXISTS (SELECT FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
                   WHERE o.original AND NOT o.is_temporary) THEN
        PERFORM pgaa.note_settings(), pgaa.refuse_while_joining(TG_TAG, true);
        PERFORM pgaa.follow_drop(TG_TAG);
    END IF;
END
$function$;
