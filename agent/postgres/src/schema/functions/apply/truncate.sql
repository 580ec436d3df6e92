-- The route of a table's changes in the current stream if they are late (late/route.sql). The module replaces this body.
CREATE OR REPLACE FUNCTION pgaa.route_in_stream(name text) RETURNS text LANGUAGE plpgsql STRICT AS 'BEGIN RETURN NULL; END';

-- Saves the TRUNCATE of a table if its commit is late (withdrawal/changes.sql), and returns whether it is. The module replaces this body.
CREATE OR REPLACE FUNCTION pgaa.hold_truncate(name text) RETURNS boolean LANGUAGE plpgsql STRICT AS 'BEGIN RETURN false; END';

-- The commit time of the transaction that is being applied, in microseconds since 1970. The module replaces this body.
CREATE OR REPLACE FUNCTION pgaa.applied_commit_us() RETURNS int8 LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

CREATE OR REPLACE FUNCTION pgaa.truncate_tables(emptied regclass[]) RETURNS void LANGUAGE plpgsql STRICT AS $function$
DECLARE
    cascades boolean;
BEGIN
    -- The author has also emptied the partitioned and the local tables that refer to them. A replicated one that is left is
    -- newer than its statement, and makes this one fail.
    WITH RECURSIVE referring(oid) AS (
        SELECT pg_catalog.unnest(emptied)::oid
         UNION
        SELECT k.conrelid FROM referring AS r JOIN pg_catalog.pg_constraint AS k ON k.confrelid = r.oid AND k.contype = 'f'
    )
    SELECT pg_catalog.count(pgaa.set_of(r.oid)) = pg_catalog.cardinality(emptied) INTO cascades FROM referring AS r;
    EXECUTE pg_catalog.format('TRUNCATE ONLY %s %s', pg_catalog.array_to_string(emptied, ', ONLY '),
                              CASE WHEN cascades THEN 'CASCADE' END);
END
$function$;

-- Stands in for a TRUNCATE that fails here, because of a trigger or a newer foreign key. Rows that can't be deleted either are left
-- to the row check.
CREATE OR REPLACE FUNCTION pgaa.delete_all_rows(emptied regclass) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    name text := pgaa.name_of(emptied);
BEGIN
    PERFORM pgaa.run_as(pg_catalog.pg_get_userbyid(c.relowner), NULL, 'DELETE FROM ONLY ' || name || ' RETURNING NULL::text[]', '{}', '{}', '{}'),
            pgaa.compare_whole(name)
       FROM pg_catalog.pg_class AS c WHERE c.oid = emptied;
    INSERT INTO pgaa.conflict_inbox (entry, object_name) VALUES ('emptied', name);
EXCEPTION WHEN OTHERS OR assert_failure THEN
    IF pgaa.is_transient(SQLSTATE) THEN
        RAISE;
    END IF;
    PERFORM pgaa.queue_rows(pg_catalog.json_build_array(pg_catalog.json_build_object(
        'table', name, 'key', '[]'::json, 'cut', true, 'by', 'skipped', 'skipped_us', pgaa.applied_commit_us(),
        'deleted_us', pgaa.applied_commit_us()))::text);
END
$function$;

-- The trigger of pgaa.stream_truncate: empties the tables that one TRUNCATE of another node has emptied
-- (agent/module/src/sender/truncate.rs).
CREATE OR REPLACE FUNCTION pgaa.receive_truncate() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    emptied regclass[] := '{}';
    name text;
    route jsonb;
BEGIN
    FOREACH name IN ARRAY NEW.tables LOOP
        route := pgaa.route_in_stream(name);
        CONTINUE WHEN (route IS NOT NULL OR pgaa.set_of(pg_catalog.to_regclass(name)) IS NOT NULL) AND pgaa.hold_truncate(name);
        IF route ->> 'copy' IS NOT NULL THEN
            PERFORM pgaa.keep_late_row(pgaa.incident_id('late', name, '{}', route ->> 'copied_at'), 'late_doubt', route ->> 'copy', NULL, NULL,
                                       'its table was truncated, but not the copy that has replaced it');
        END IF;
        name := CASE WHEN route IS NULL THEN name ELSE route ->> 'target' END;
        IF pgaa.set_of(pg_catalog.to_regclass(name)) IS NOT NULL THEN
            emptied := emptied || pg_catalog.to_regclass(name);
        END IF;
    END LOOP;
    BEGIN
        PERFORM pgaa.truncate_tables(nullif(emptied, '{}'));
    EXCEPTION WHEN OTHERS OR assert_failure THEN
        -- The functions that follow need the module.
        IF pgaa.applied_commit_us() IS NULL THEN
            RAISE;
        ELSIF pgaa.is_transient(SQLSTATE) THEN
            RAISE;
        END IF;
        PERFORM pgaa.delete_all_rows(e.relation) FROM pg_catalog.unnest(emptied) AS e(relation);
    END;
    RETURN NULL;
END
$function$;
