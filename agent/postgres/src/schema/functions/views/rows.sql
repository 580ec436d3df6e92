-- A materialized view gets the rows that its author has computed: see docs/design/maintenance.md.

-- The module replaces these four bodies (agent/module/src/rows/views.rs). The last three block no reader.
CREATE OR REPLACE FUNCTION pgaa.send_view_rows(relation oid) RETURNS void LANGUAGE plpgsql STRICT AS 'BEGIN END';

CREATE OR REPLACE FUNCTION pgaa.lock_view(relation oid) RETURNS void LANGUAGE plpgsql STRICT AS 'BEGIN END';

CREATE OR REPLACE FUNCTION pgaa.delete_view_rows(relation oid) RETURNS void LANGUAGE plpgsql STRICT AS $function$
BEGIN
    RAISE EXCEPTION 'PostgreSQL runs without the current version of pgaa''s server module' USING ERRCODE = 'feature_not_supported';
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.insert_view_rows(relation oid, row_count int4, cells text[]) RETURNS void
    LANGUAGE plpgsql STRICT AS 'BEGIN END';

-- Fails if a query's result has values that can be printed, but not read.
CREATE OR REPLACE FUNCTION pgaa.refuse_internal_values(relation oid) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    unreadable name;
    has_values boolean;
BEGIN
    FOR unreadable IN
        SELECT a.attname FROM pg_catalog.pg_attribute AS a JOIN pg_catalog.pg_type AS t ON t.oid = a.atttypid
         WHERE a.attrelid = relation AND t.typcategory = 'Z' AND t.typlen < 0 AND t.oid < 16384
    LOOP
        EXECUTE pg_catalog.format('SELECT pg_catalog.count(%I) > 0 FROM %s', unreadable, pgaa.name_of(relation)) INTO has_values;
        IF has_values THEN
            RAISE EXCEPTION 'the column % has an internal type, whose values other nodes can''t read', unreadable
                USING ERRCODE = 'feature_not_supported', HINT = 'Cast it to text, or create a temporary table.';
        END IF;
    END LOOP;
END
$function$;

-- Is this a materialized view whose rows are replicated? All members must be able to receive them.
CREATE OR REPLACE FUNCTION pgaa.sends_view(relation oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN pgaa.do_all_run_module(9) AND pgaa.set_of('pgaa.view_change'::regclass) IS NOT NULL AND EXISTS (
        SELECT FROM pg_catalog.pg_class AS c
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
          JOIN pgaa.local AS l ON n.nspname <> ALL (l.excluded_schemas)
         WHERE c.oid = relation AND c.relkind = 'm');
END
$function$;

-- Records which refresh a view's rows come from, and deletes the view's refresh requests from an earlier release.
CREATE OR REPLACE FUNCTION pgaa.note_view_version(noted oid, id uuid, name text, refreshed_at timestamptz, node uuid) RETURNS void
    LANGUAGE sql AS $function$
DELETE FROM pgaa.view_refresh AS r WHERE r.relation = noted;
INSERT INTO pgaa.view_version AS v VALUES (noted, id, name, refreshed_at, node)
    ON CONFLICT (relation) DO UPDATE
   SET id = excluded.id, name = excluded.name, refreshed_at = excluded.refreshed_at, node = excluded.node, problem = NULL
$function$;

-- Sends a view's rows. Call it while the statement that has created or refreshed the view still holds its lock. The new version is later
-- than the one that it replaces, whatever the clocks say.
CREATE OR REPLACE FUNCTION pgaa.send_view(sent oid, is_new boolean) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    known pgaa.view_version := (SELECT v FROM pgaa.view_version AS v WHERE v.relation = sent);
    populated boolean := (SELECT c.relispopulated FROM pg_catalog.pg_class AS c WHERE c.oid = sent);
BEGIN
    IF populated THEN
        PERFORM pgaa.refuse_internal_values(sent);
    END IF;
    PERFORM pgaa.note_view_version(sent, CASE WHEN is_new THEN pg_catalog.gen_random_uuid() ELSE known.id END, pgaa.name_of(sent),
                                   greatest(pg_catalog.clock_timestamp(), known.refreshed_at + interval '1 microsecond'), l.node)
       FROM pgaa.local AS l;
    INSERT INTO pgaa.view_change (id, name, refreshed_at, node, populated)
    SELECT v.id, v.name, v.refreshed_at, v.node, populated FROM pgaa.view_version AS v WHERE v.relation = sent;
    PERFORM pgaa.send_view_rows(sent);
END
$function$;

-- The view that a refresh is for. The refresh's author may have missed a rename, or a drop after which another view has got the name.
CREATE OR REPLACE FUNCTION pgaa.refreshed_view(change pgaa.view_change) RETURNS oid LANGUAGE sql STABLE AS $function$
SELECT c.oid
  FROM pg_catalog.pg_class AS c
  LEFT JOIN pgaa.view_version AS v ON v.relation = c.oid
 CROSS JOIN LATERAL (SELECT CASE WHEN v.id = change.id THEN 1
                                 WHEN v.id IS NULL AND c.oid = pg_catalog.to_regclass(change.name) THEN 2
                                 WHEN v.id IS NULL AND change.id IS NULL AND v.name = change.name THEN 3 END) AS m(rank)
 WHERE c.oid = ANY (pg_catalog.to_regclass(change.name)::oid || ARRAY(SELECT k.relation FROM pgaa.view_version AS k
                                                                       WHERE k.id = change.id OR k.name = change.name))
   AND c.relkind = 'm' AND m.rank IS NOT NULL
 ORDER BY m.rank
 LIMIT 1
$function$;

-- Makes a view unscannable. With a `problem`, queries then fail instead of returning other rows than on the other nodes.
CREATE OR REPLACE FUNCTION pgaa.empty_view(emptied oid, problem text) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    EXECUTE pg_catalog.format('REFRESH MATERIALIZED VIEW %s WITH NO DATA', emptied::regclass);
    UPDATE pgaa.view_version AS v SET problem = empty_view.problem WHERE v.relation = emptied;
END
$function$;

-- Returns the view to which a refresh is applied; NULL if the view was dropped, or already has a later refresh.
CREATE OR REPLACE FUNCTION pgaa.admit_refresh(change pgaa.view_change) RETURNS oid LANGUAGE plpgsql AS $function$
DECLARE
    target oid := pgaa.refreshed_view(change);
    known pgaa.view_version;
BEGIN
    -- The first lock waits for a local refresh, and the second for another stream's.
    PERFORM pgaa.lock_view(target);
    INSERT INTO pgaa.view_version (relation, name) SELECT c.oid, change.name FROM pg_catalog.pg_class AS c WHERE c.oid = target
        ON CONFLICT DO NOTHING;
    SELECT v.* INTO known FROM pgaa.view_version AS v WHERE v.relation = target FOR UPDATE;
    IF NOT FOUND OR (known.refreshed_at, known.node) >= (change.refreshed_at, change.node) THEN
        RETURN NULL;
    END IF;
    PERFORM pgaa.note_view_version(target, change.id, change.name, change.refreshed_at, change.node);
    RETURN target;
END
$function$;

-- Applies a message. Rows that can't be stored here stop neither their transaction nor the stream.
CREATE OR REPLACE FUNCTION pgaa.receive_view_change() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    target oid;
BEGIN
    IF NEW.name IS NOT NULL THEN
        PERFORM pgaa.remember('filled_view', coalesce(pgaa.admit_refresh(NEW)::text, ''));
    END IF;
    target := nullif(pgaa.remembered('filled_view'), '');
    IF target IS NULL THEN
        RETURN NULL;
    END IF;
    BEGIN
        IF NEW.name IS NULL THEN
            PERFORM pgaa.insert_view_rows(target, NEW.row_count, NEW.cells);
        ELSIF NEW.populated THEN
            PERFORM pgaa.delete_view_rows(target);
            UPDATE pg_catalog.pg_class AS c SET relispopulated = true WHERE c.oid = target AND NOT c.relispopulated;
        ELSIF (SELECT c.relispopulated FROM pg_catalog.pg_class AS c WHERE c.oid = target) THEN
            PERFORM pgaa.empty_view(target, NULL);
        END IF;
    EXCEPTION WHEN OTHERS OR assert_failure THEN
        IF pgaa.is_transient(SQLSTATE) THEN
            RAISE;
        END IF;
        PERFORM pgaa.empty_view(target, SQLERRM), pgaa.remember('filled_view', '');
    END;
    RETURN NULL;
END
$function$;
