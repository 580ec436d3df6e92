-- Users' event triggers: see agent/module/src/session/statement/event_triggers.rs.

-- The module calls it before a statement about an event trigger, which fires none. If that fails, so does the transaction.
CREATE OR REPLACE FUNCTION pgaa.capture_event_trigger() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on AS $function$
DECLARE
    facts jsonb := pgaa.statement_facts();
    tag text := pgaa.fact(facts, 'tag');
BEGIN
    IF pg_catalog.current_setting('session_replication_role') = 'replica' OR pgaa.schema_is_local()
       OR pgaa.fact(facts, 'event_triggers') ^@ 'pgaa_'
       OR NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger AS t WHERE t.evtfoid = 'pgaa.begin_change'::regproc) THEN
        RETURN;
    ELSIF pgaa.statement_depth() = 1 THEN
        PERFORM pgaa.announce_change(tag, facts);
        PERFORM pgaa.publish_change(tag, pgaa.statement_text(), '{}', NULL, false);
    ELSE
        PERFORM pgaa.postpone_triggered(tag, NULL, NULL);
    END IF;
END
$function$;

-- Other nodes don't fire the event trigger that has run this statement within another one. They get it after that one.
CREATE OR REPLACE FUNCTION pgaa.postpone_triggered(tag text, objects oid[], created oid[]) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    facts jsonb := pgaa.statement_facts();
BEGIN
    IF facts ? 'triggered' THEN
        PERFORM pgaa.remember('postponed', (coalesce(nullif(pgaa.remembered('postponed'), ''), '[]')::jsonb
            || pg_catalog.jsonb_build_object(
                   'author', pgaa.fact(facts, 'author'), 'settings', pgaa.statement_settings(pgaa.nodes_without_module() IS NULL),
                   'tag', tag, 'statement', pgaa.statement_text(), 'objects', objects, 'created', created))::text);
    END IF;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.publish_postponed() RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    postponed jsonb := nullif(pgaa.remembered('postponed'), '');
    one record;
BEGIN
    IF postponed IS NULL OR pgaa.need_schema_lease() = 0 THEN
        RETURN;
    END IF;
    PERFORM pgaa.remember('postponed', '');
    FOR one IN
        SELECT p.* FROM pg_catalog.jsonb_to_recordset(postponed)
                     AS p(author name, settings text[], tag text, statement text, objects oid[], created oid[])
    LOOP
        PERFORM pgaa.record_change(one.author, one.settings, one.tag, one.statement, NULL);
        IF one.tag = 'CREATE MATERIALIZED VIEW' THEN
            PERFORM pgaa.send_view(one.objects[1], true) WHERE pgaa.sends_view(one.objects[1]);
        END IF;
        IF coalesce(one.objects, one.created) IS NOT NULL AND NOT pgaa.leaves_rows_alone(one.tag) THEN
            PERFORM pgaa.follow_change(one.tag, pgaa.with_heirs(one.objects), one.created, (SELECT l.ordinal FROM pgaa.local AS l));
        END IF;
    END LOOP;
END
$function$;

-- Makes pgaa's event triggers fire regardless of session_replication_role, which a script may set. A migration can't do this: the functions
-- of the previous release, which stay until the server restarts, would capture the mesh's own statements.
DO $always$
DECLARE
    name text;
BEGIN
    FOR name IN
        SELECT t.evtname FROM pg_catalog.pg_event_trigger AS t WHERE t.evtname ~ '^pgaa_(schema_[0-9]|refresh)$' AND t.evtenabled = 'O'
    LOOP
        EXECUTE pg_catalog.format('ALTER EVENT TRIGGER %I ENABLE ALWAYS', name);
    END LOOP;
END
$always$;
