-- The event triggers after a statement.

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
    relations oid[];
    found record;
BEGIN
    IF NOT applied AND pgaa.schema_is_local() THEN
        IF pgaa.statement_facts() ? 'sets_owner' THEN
            -- The new owner is to stay here.
            PERFORM pgaa.note_owners(pg_catalog.array_agg(c.objid)) FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
              WHERE c.schema_name IS DISTINCT FROM 'pgaa' HAVING pg_catalog.count(*) > 0;
        END IF;
        RETURN;
    ELSIF NOT applied AND pg_catalog.pg_my_temp_schema() <> 0 THEN
        PERFORM pgaa.refuse_temporary_dependency()
          WHERE EXISTS (SELECT FROM pg_catalog.pg_event_trigger_ddl_commands() AS c WHERE coalesce(c.schema_name, '') !~ '^(pg_temp|pgaa$)');
    END IF;
    SELECT pg_catalog.count(*) FILTER (WHERE NOT t.temporary) AS permanent,
           pg_catalog.count(*) FILTER (WHERE t.temporary) AS temporary,
           pg_catalog.array_agg(coalesce(x.indrelid, c.objid)) FILTER (
               WHERE NOT t.temporary AND c.classid = 'pg_catalog.pg_class'::pg_catalog.regclass) AS objects,
           pg_catalog.array_agg(c.objid) FILTER (
               WHERE NOT t.temporary AND c.command_tag IN ('CREATE SEQUENCE', 'ALTER SEQUENCE')) AS created,
           pg_catalog.array_agg(coalesce(x.indrelid, k.conrelid)) FILTER (
               WHERE NOT t.temporary AND coalesce(x.indrelid, k.conrelid) <> 0) AS constrained
      INTO found
      FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
      LEFT JOIN pg_catalog.pg_index AS x ON x.indexrelid = c.objid
      LEFT JOIN pg_catalog.pg_constraint AS k ON k.oid = c.objid AND c.classid = 'pg_catalog.pg_constraint'::pg_catalog.regclass
     CROSS JOIN LATERAL (SELECT coalesce(c.schema_name, '') ~ '^pg_(temp|toast_temp)'
                                OR pg_catalog.pg_my_temp_schema() <> 0 AND pgaa.is_of_temporary(c.classid, c.objid)
                            OFFSET 0) AS t(temporary)
     WHERE coalesce(c.schema_name, '') NOT IN ('pgaa', 'pglogical') AND NOT c.in_extension;
    IF NOT applied AND pgaa.statement_depth() > 1 THEN
        -- The other nodes get the rows that the query has found, and don't run it.
        IF pgaa.remembered('outer') IN ('CREATE TABLE AS', 'SELECT INTO', 'CREATE MATERIALIZED VIEW') AND found.permanent > 0 THEN
            RAISE EXCEPTION 'the query of this % changes the schema', pgaa.remembered('outer')
                USING ERRCODE = 'feature_not_supported', HINT = 'Call the function that does so in a statement before it.';
        ELSIF found.permanent > 0 THEN
            PERFORM pgaa.postpone_triggered(tag, found.objects, found.created);
        END IF;
        RETURN;
    END IF;
    IF NOT applied AND tag IN ('COMMENT', 'ALTER TABLE', 'CREATE INDEX') AND found.objects IS NOT NULL THEN
        PERFORM pgaa.refuse_wrong_marks(pgaa.with_heirs(found.objects));
    END IF;
    IF applied AND coalesce(found.objects, found.created) IS NOT NULL AND NOT pgaa.leaves_rows_alone(tag) THEN
        relations := pgaa.with_heirs(found.objects);
        IF tag <> 'CREATE INDEX' THEN
            -- What this changes fires the event trigger again.
            PERFORM pg_catalog.set_config('pgaa.author', '', true);
            PERFORM pgaa.follow_change(tag, relations, found.created, author::int4);
            PERFORM pg_catalog.set_config('pgaa.author', author, true);
        END IF;
        -- A member without the module neither marks late rows nor converts them, so the tables are compared.
        IF tag <> 'CREATE INDEX' AND pgaa.lacks_module() THEN
            PERFORM pgaa.compare_whole(pgaa.name_of(r.oid)) FROM pg_catalog.unnest(relations) AS r(oid);
        END IF;
    ELSIF NOT applied AND (pgaa.names_no_objects(tag) OR found.permanent > 0) THEN
        PERFORM pgaa.publish_change(tag, pgaa.statement_text(), found.objects, found.created, found.temporary > 0);
        PERFORM pgaa.warn_of_partitions(found.objects) WHERE tag IN ('CREATE TABLE', 'ALTER TABLE', 'CREATE SCHEMA');
    END IF;
    IF found.constrained IS NOT NULL AND EXISTS (SELECT FROM pgaa.invalid_index) THEN
        PERFORM pgaa.follow_invalid_indexes(tag);
    END IF;
    IF tag = 'COMMENT' AND found.objects IS NOT NULL THEN
        PERFORM pgaa.follow_comments(found.objects, NOT applied);
        PERFORM pgaa.refuse_nullable_counter(c.objid, c.objsubid) FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
          WHERE NOT applied AND c.objsubid > 0;
    END IF;
    IF tag = 'COMMENT' AND found.constrained IS NOT NULL THEN
        PERFORM pgaa.follow_index_comments(found.constrained, NOT applied);
    END IF;
    IF tag = 'CREATE EXTENSION' AND found.permanent > 0 OR tag = 'ALTER EXTENSION' THEN
        PERFORM pg_catalog.set_config('pgaa.author', '', true);
        PERFORM pgaa.follow_extensions(tag, CASE WHEN applied THEN author::int4 ELSE (SELECT l.ordinal FROM pgaa.local AS l) END);
        PERFORM pg_catalog.set_config('pgaa.author', coalesce(author, ''), true);
    END IF;
    IF NOT applied THEN
        PERFORM pgaa.publish_postponed();
    END IF;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.end_change() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER AS $function$
BEGIN
    IF pgaa.statement_depth() OPERATOR(pg_catalog.=) 0 THEN
        RETURN;
    ELSIF pg_catalog.starts_with(TG_TAG, 'DROP') AND NOT pgaa.names_no_objects(TG_TAG) THEN
        -- end_drop() has done everything.
        NULL;
    ELSIF pgaa.statement_is_no_op() THEN
        NULL;
    ELSIF pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.<>) 'replica' THEN
        IF NOT pgaa.leaves_rows_alone(TG_TAG) THEN
            PERFORM pgaa.refuse_untrusted_code();
        END IF;
        PERFORM pgaa.refuse_while_joining(TG_TAG, false), pgaa.follow_statement(TG_TAG);
    ELSIF pg_catalog.current_setting('pgaa.author', true) OPERATOR(pg_catalog.<>) '' THEN
        PERFORM pgaa.follow_statement(TG_TAG);
    END IF;
    PERFORM pgaa.close_statement();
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
    PERFORM pgaa.note_dropped();
    IF NOT pg_catalog.starts_with(tag, 'DROP') OR pgaa.names_no_objects(tag) OR pgaa.schema_is_local() THEN
        RETURN;
    ELSIF pgaa.statement_depth() > 1 THEN
        PERFORM pgaa.postpone_triggered(tag, NULL, NULL);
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
        PERFORM pgaa.publish_change(tag, CASE
                    -- The other nodes don't have the temporary ones, nor statistics on those.
                    WHEN tag = 'DROP STATISTICS' THEN 'DROP STATISTICS IF EXISTS ' || found.permanent
                    WHEN found.temporary THEN pg_catalog.concat_ws(' ', tag, found.permanent,
                                                  CASE WHEN pgaa.statement_facts() ? 'cascade' THEN 'CASCADE' END)
                    ELSE pgaa.statement_text() END, NULL, NULL, false);
    END IF;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.end_drop() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER AS $function$
BEGIN
    IF pgaa.statement_depth() OPERATOR(pg_catalog.=) 0 THEN
        RETURN;
    END IF;
    PERFORM pgaa.number_dropped_objects();
    IF pgaa.is_own_statement() THEN
        RETURN;
    ELSIF EXISTS (SELECT FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
                   WHERE o.original AND NOT o.is_temporary) THEN
        PERFORM pgaa.refuse_while_joining(TG_TAG, true), pgaa.follow_drop(TG_TAG);
    END IF;
    IF pg_catalog.starts_with(TG_TAG, 'DROP') AND NOT pgaa.names_no_objects(TG_TAG) THEN
        PERFORM pgaa.close_statement();
    END IF;
END
$function$;
