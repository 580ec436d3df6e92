-- Statements that commit more than once. Their first commit stays if they are interrupted, so the other nodes get it by itself.
-- docs/design/schema-changes.md

-- The text by which the other nodes learn of the first commit of a DROP INDEX or a DETACH PARTITION.
CREATE OR REPLACE FUNCTION pgaa.first_step_text(facts jsonb) RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN pg_catalog.format(
        CASE WHEN facts ? 'detaches' THEN 'ALTER TABLE %s DETACH PARTITION %s CONCURRENTLY' ELSE 'DROP INDEX CONCURRENTLY %s' END,
        pgaa.target_name(facts), pgaa.resolve(facts, pgaa.fact(facts, 'detaches'))::regclass);
END
$function$;

-- The module calls it just before that commit, when deferred triggers have fired already.
CREATE OR REPLACE FUNCTION pgaa.capture_first_commit() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    facts jsonb := pgaa.statement_facts();
    tag text := pgaa.fact(facts, 'tag');
    author name := pgaa.fact(facts, 'author');
    target oid := pgaa.target_of(facts);
    detached oid := pgaa.resolve(facts, pgaa.fact(facts, 'detaches'));
    is_sent boolean := false;
BEGIN
    IF facts ? 'temporary' OR pg_catalog.current_setting('session_replication_role') = 'replica' THEN
        RETURN;
    ELSIF NOT pgaa.schema_is_local() THEN
        IF pgaa.need_schema_lease(false) = 0 THEN
            RETURN;
        END IF;
        PERFORM pgaa.refuse_while_joining(tag, NULL);
        is_sent := true;
    ELSIF pg_catalog.current_setting('pgaa.leaves_unbuilt', true) IS DISTINCT FROM 'on' THEN
        RETURN;
    END IF;
    INSERT INTO pgaa.invalid_index (relation, name, search_path, is_unsent)
    SELECT x.indrelid, c.relname, pgaa.fact(facts, 'path'), is_sent AND tag = 'CREATE INDEX'
      FROM pg_catalog.pg_index AS x JOIN pg_catalog.pg_class AS c ON c.oid = x.indexrelid
     WHERE target IN (x.indrelid, x.indexrelid) AND NOT x.indisvalid AND x.xmin = pg_catalog.pg_current_xact_id()::xid
        ON CONFLICT (relation, name) DO UPDATE SET search_path = excluded.search_path, is_unsent = excluded.is_unsent;
    IF is_sent AND tag <> 'CREATE INDEX' THEN
        PERFORM pgaa.need_schema_lease();
        -- A partition whose detach is pending can't be altered, so its constraint goes first.
        PERFORM pgaa.record_change(author, pgaa.statement_settings(true), tag, pgaa.detached_check(detached), NULL)
          WHERE EXISTS (SELECT FROM pg_catalog.pg_constraint AS k
                         WHERE k.conrelid = detached AND k.contype = 'c' AND k.xmin = pg_catalog.pg_current_xact_id()::xid);
        PERFORM pgaa.record_change(author, pgaa.statement_settings(true), tag, pgaa.first_step_text(facts), NULL);
        SET CONSTRAINTS pgaa.confirm_lease IMMEDIATE;
    END IF;
END
$function$;

-- On receivers: does to the catalog what that commit has done. An ordinary DETACH, which completes it, needs the mark removed.
CREATE OR REPLACE FUNCTION pgaa.apply_first_step(facts jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    target oid := pgaa.target_of(facts);
    detached oid := pgaa.resolve(facts, pgaa.fact(facts, 'detaches'));
    changed regclass := coalesce((SELECT x.indrelid FROM pg_catalog.pg_index AS x WHERE x.indexrelid = target), target);
BEGIN
    IF changed IS NULL THEN
        RETURN;
    ELSIF facts ? 'detaches' THEN
        EXECUTE pg_catalog.format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', changed);
        UPDATE pg_catalog.pg_inherits AS h SET inhdetachpending = facts ? 'concurrently'
         WHERE (h.inhrelid, h.inhparent) = (detached, target) AND h.inhdetachpending <> (facts ? 'concurrently');
    ELSE
        -- The same lock. LOCK refuses materialized views.
        EXECUTE pg_catalog.format('ALTER TABLE %s RESET (pgaa_never_set)', changed);
        UPDATE pg_catalog.pg_index AS x SET indisvalid = false, indisclustered = false, indisreplident = false WHERE x.indexrelid = target;
        INSERT INTO pgaa.invalid_index (relation, name, search_path)
        SELECT changed, c.relname, pgaa.fact(facts, 'path') FROM pg_catalog.pg_class AS c WHERE c.oid = target ON CONFLICT DO NOTHING;
    END IF;
    PERFORM pgaa.invalidate_relation(changed);
END
$function$;

-- After a statement, on any node: an index that it has created is no longer one of pgaa.invalid_index, and a renamed one still is.
CREATE OR REPLACE FUNCTION pgaa.follow_invalid_indexes(tag text) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT x.indrelid, c.relname FROM pg_catalog.pg_event_trigger_ddl_commands() AS d
          JOIN pg_catalog.pg_index AS x ON x.indexrelid = d.objid JOIN pg_catalog.pg_class AS c ON c.oid = d.objid
         WHERE tag = 'CREATE INDEX' OR pgaa.statement_facts() ? 'renames'
    LOOP
        DELETE FROM pgaa.invalid_index AS i WHERE (i.relation, i.name) = (one.indrelid, one.relname);
        UPDATE pgaa.invalid_index AS i SET name = one.relname
         WHERE i.relation = one.indrelid AND i.name = pgaa.fact(pgaa.statement_facts(), 'old_name');
    END LOOP;
END
$function$;

-- On receivers: drops the invalid indexes that have a name which a statement defines. Its author didn't have them.
CREATE OR REPLACE FUNCTION pgaa.free_index_names(facts jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    index regclass;
BEGIN
    FOR index IN
        SELECT n.index FROM pgaa.noted_indexes() AS n
         WHERE NOT n.is_valid AND facts -> 'defines' ? n.name::text AND n.relation = pgaa.target_of(facts)
    LOOP
        EXECUTE pg_catalog.format('DROP INDEX %s', index);
    END LOOP;
END
$function$;
