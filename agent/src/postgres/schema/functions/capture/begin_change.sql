-- The event trigger before a statement. docs/design/schema-changes.md

-- Notes two settings of the role: the functions behind the event triggers have other values for them.
CREATE OR REPLACE FUNCTION pgaa.note_settings() RETURNS text LANGUAGE sql
    RETURN pg_catalog.concat(
        pg_catalog.set_config('pgaa.caller_strings', pg_catalog.current_setting('standard_conforming_strings'), true),
        pg_catalog.set_config('pgaa.caller_path', pg_catalog.current_setting('search_path'), true));

-- Before a statement: waits for the lease, and notes the statement. Statements within another one (of an
-- extension's script, say) are run by that one on the other nodes as well.
CREATE OR REPLACE FUNCTION pgaa.announce_change(tag text) RETURNS void
    LANGUAGE plpgsql SET lc_messages = 'C'
    SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
    SET plan_cache_mode = force_generic_plan
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    depth int4 := coalesce(nullif(pgaa.remembered('depth'), ''), '0');
    context text;
    statement text;
    held int8;
    term int8;
BEGIN
    IF pgaa.stays_here(tag) OR pgaa.schema_is_local() THEN
        RETURN;
    ELSIF tag = 'CREATE SUBSCRIPTION' THEN
        RAISE EXCEPTION 'the rows that this subscription brings would not reach the other nodes'
            USING ERRCODE = 'feature_not_supported',
                  HINT = 'Copy the rows as an application does: pg_dump --data-only --inserts, for example. A superuser '
                         'can keep the subscription to this node: SET pgaa.replicate_schema = off.';
    END IF;
    PERFORM pgaa.remember('depth', (depth + 1)::text);
    IF depth > 0 THEN
        RETURN;
    END IF;
    GET DIAGNOSTICS context = PG_CONTEXT;
    -- Its first two lines are this function, and the statement that calls it.
    context := pg_catalog.regexp_replace(context, pg_catalog.replace('^([^#]*#){2}', '#', pg_catalog.chr(10)), '');
    statement := pgaa.without_comments(pgaa.statement_of(context, tag), pg_catalog.current_setting('pgaa.caller_strings') = 'off');
    PERFORM pgaa.remember('statement', coalesce(statement, '')), pgaa.remember('outer', tag), pgaa.remember('rewritten', ''),
            pgaa.remember('unsent', '');
    IF NOT pgaa.is_temporary(tag, statement) THEN
        held := pgaa.schema_lease_held();
        term := pgaa.need_schema_lease(statement !~* '[[:<:]]concurrently[[:>:]]');
        IF term <> 0 AND term IS DISTINCT FROM held THEN
            PERFORM pgaa.refuse_second_migration(statement);
        END IF;
        IF term <> 0 THEN
            PERFORM pgaa.refuse_on_newer_server();
        END IF;
        IF tag ~ '^DROP' AND pgaa.have_new_owners(pgaa.objects_in(statement)) THEN
            PERFORM pgaa.publish_owners();
        END IF;
        IF pgaa.renames_tables(tag, statement) THEN
            PERFORM pgaa.keep_table_names(statement);
        ELSIF term <> 0 AND tag IN ('ALTER TABLE', 'ALTER SEQUENCE') AND statement ILIKE '%start%' THEN
            PERFORM pgaa.prepare_restart(
                statement, pg_catalog.current_setting('pgaa.caller_path'), pg_catalog.current_setting('pgaa.caller'));
        END IF;
        -- For note_unsent().
        IF tag = 'ALTER TABLE' AND statement ~* '[[:<:]](set[[:space:]]+logged|primary[[:space:]]+key)[[:>:]]' THEN
            PERFORM pgaa.remember('unsent', (
                    SELECT pg_catalog.array_agg(c.oid)::text
                      FROM pg_catalog.pg_class AS c
                     WHERE c.relkind = 'r' AND c.relpersistence = 'u'
                       AND statement ~* '[[:<:]]set[[:space:]]+logged[[:>:]]'
                        OR c.oid IN (SELECT t.set_reloid
                                       FROM pglogical.replication_set_table AS t
                                       JOIN pglogical.replication_set AS s
                                         ON s.set_id = t.set_id AND s.set_name = 'default_insert_only')
                       AND statement ~* 'primary[[:space:]]+key'));
        END IF;
    END IF;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.begin_change() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
    context pg_catalog.text;
    sent pg_catalog.text COLLATE pg_catalog."C";
    nested boolean;
    words pg_catalog.text;
    last pg_catalog.text;
    noted pg_catalog.text;
BEGIN
    -- Its first line is this function. The second one is the statement, if a function runs it.
    GET DIAGNOSTICS context = PG_CONTEXT;
    nested := pg_catalog.strpos(context, pg_catalog.chr(10)) OPERATOR(pg_catalog.>) 0;
    IF NOT nested THEN
        sent := pg_catalog.btrim(pg_catalog.current_query(), '; ' OPERATOR(pg_catalog.||) pg_catalog.chr(10));
    ELSIF pg_catalog.starts_with(pg_catalog.split_part(context, pg_catalog.chr(10), 2), 'SQL statement "')
          AND pg_catalog.strpos(context, ';') OPERATOR(pg_catalog.=) 0
          -- A quoted name could contain what looks like the end of the statement.
          AND pg_catalog.strpos(context, '""') OPERATOR(pg_catalog.=) 0
          AND coalesce(pgaa.remembered('depth'), '') OPERATOR(pg_catalog.=) ANY ('{"",0}') THEN
        sent := pg_catalog.split_part(
                    pg_catalog.split_part(context, pg_catalog.chr(10) OPERATOR(pg_catalog.||) 'SQL statement "', 2),
                    '"' OPERATOR(pg_catalog.||) pg_catalog.chr(10) OPERATOR(pg_catalog.||) 'PL/', 1);
    END IF;
    IF pg_catalog.strpos(sent, ';') OPERATOR(pg_catalog.>) 0 THEN
        NULL;
    ELSIF sent OPERATOR(pg_catalog.~~*) 'create temp%' THEN
        noted := pgaa.remember('ignored', 'on');
        RETURN;
    ELSE
        words := pg_catalog.rtrim(pg_catalog.split_part(sent, '(', 1));
        last := pg_catalog.split_part(words, ' ', -1);
        IF pgaa.ends_with_table(TG_TAG, words, last) IS NOT TRUE THEN
            NULL;
        ELSIF pgaa.names_temporary(last) THEN
            -- Rights must not depend on the text: an index that may call a function is checked afterwards.
            noted := pgaa.remember('ignored', CASE
                WHEN TG_TAG OPERATOR(pg_catalog.=) 'CREATE INDEX' AND (
                         nested OR sent OPERATOR(pg_catalog.~~*) ANY ('{%(%(%,%where%}')) THEN 'check' ELSE 'on' END);
            RETURN;
        ELSIF sent OPERATOR(pg_catalog.~~*) 'drop table if %' AND pgaa.names_nothing(last) THEN
            noted := pgaa.remember('ignored', 'check');
            RETURN;
        END IF;
    END IF;
    noted := pgaa.remember('ignored', '');
    IF TG_TAG OPERATOR(pg_catalog.=) 'CREATE INDEX'
       AND pg_catalog.current_query() OPERATOR(pg_catalog.~~*) ('%concurrently%' COLLATE pg_catalog."C") THEN
        PERFORM pgaa.refuse_untrusted_index();
    END IF;
    noted := pgaa.note_settings();
    PERFORM pgaa.announce_change(TG_TAG);
    noted := pgaa.drop_memberships(TG_TAG);
    IF TG_TAG OPERATOR(pg_catalog.=) ANY (ARRAY['ALTER TABLE', 'ALTER SEQUENCE']) THEN
        -- The next trigger runs this with the rights of whoever runs the statement: it may be refused to him.
        noted := pg_catalog.set_config('pgaa.widening', CASE
            WHEN pgaa.remembered('depth') OPERATOR(pg_catalog.=) '1'
             AND pgaa.remembered('statement') OPERATOR(pg_catalog.~*) '[[:<:]](type|as)[[:>:]]' THEN (
                 SELECT pg_catalog.string_agg(w.statement, '; ')
                   FROM pgaa.widening_of(pgaa.remembered('statement'), pg_catalog.current_setting('search_path'),
                                         pg_catalog.current_setting('pgaa.caller')) AS w(statement)) END, true);
    END IF;
END
$function$;
