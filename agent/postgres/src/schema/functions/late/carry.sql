-- A late row is carried over, or kept as an incident. docs/design/late-rows.md

-- The module replaces this body (agent/module/src/apply/writer/calls.rs). It inserts, updates or deletes one row as the table's owner.
-- With `not_after` it resolves no conflict, and changes no newer row; with infinity it queues none either. Returns the new row if
-- that belongs to another partition, and else an empty array.
-- NULL: the old row is missing, unless this `is_last_try` and has recorded that as a conflict.
CREATE OR REPLACE FUNCTION pgaa.write_late_row(relation oid, old_row text[], new_row text[], not_after timestamptz, is_last_try boolean)
    RETURNS text[] LANGUAGE plpgsql AS $function$
BEGIN
    RAISE EXCEPTION 'PostgreSQL runs without pgaa''s server module' USING ERRCODE = 'feature_not_supported';
END
$function$;

-- The same in whichever partition the row is, or belongs to. Raises an error unless it succeeds.
CREATE OR REPLACE FUNCTION pgaa.place_row(relation oid, old_row jsonb, new_row jsonb, not_after timestamptz) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    root oid := pg_catalog.pg_partition_root(relation);
    old_text text[] := pgaa.row_text(old_row);
    new_text text[] := pgaa.row_text(new_row);
    rest text[] := CASE WHEN old_row IS NULL THEN new_text END;
    leaves oid[];
    leaf oid;
BEGIN
    IF old_row = '{}' OR new_row = '{}' THEN
        RAISE EXCEPTION 'the columns that identify the row are gone';
    ELSIF root IS DISTINCT FROM relation THEN
        rest := pgaa.write_late_row(relation, old_text, new_text, not_after, root IS NULL);
    END IF;
    IF root IS NOT NULL AND rest IS DISTINCT FROM '{}' THEN
        leaves := ARRAY(SELECT c.oid FROM pg_catalog.pg_partition_tree(root) AS p
                          JOIN pg_catalog.pg_class AS c ON c.oid = p.relid AND c.relkind = 'r' ORDER BY c.oid = relation, c.oid);
        FOREACH leaf IN ARRAY leaves LOOP
            EXIT WHEN rest IS NOT NULL;
            -- A partition's own key means another row in the next one.
            CONTINUE WHEN leaf <> relation AND pgaa.key_index(root) IS NULL AND pgaa.key_index(leaf) IS NOT NULL;
            rest := pgaa.write_late_row(leaf, old_text, new_text, not_after, leaf = relation);
        END LOOP;
        FOREACH leaf IN ARRAY leaves LOOP
            EXIT WHEN rest IS NULL OR rest = '{}';
            rest := pgaa.write_late_row(leaf, NULL, rest, not_after, false);
        END LOOP;
    END IF;
    IF rest IS DISTINCT FROM '{}' THEN
        RAISE EXCEPTION '%', CASE WHEN rest IS NULL THEN 'the row is missing or has changed' ELSE 'no partition takes the row' END;
    END IF;
END
$function$;

-- Empty for a table without a key.
CREATE OR REPLACE FUNCTION pgaa.key_columns(relation oid) RETURNS text[] LANGUAGE sql STABLE AS $function$
SELECT ARRAY(SELECT a.attname::text
               FROM pg_catalog.pg_index AS x
              CROSS JOIN LATERAL pg_catalog.unnest(x.indkey) WITH ORDINALITY AS k(attnum, place)
               JOIN pg_catalog.pg_attribute AS a ON a.attrelid = x.indrelid AND a.attnum = k.attnum
              WHERE x.indexrelid = pgaa.key_index(relation) AND k.place <= x.indnkeyatts ORDER BY k.place)
$function$;

-- Empty unless the row has the whole key.
CREATE OR REPLACE FUNCTION pgaa.key_in(fields jsonb, relation oid) RETURNS text[] LANGUAGE sql STABLE AS $function$
SELECT CASE WHEN pg_catalog.bool_and(fields ->> k.name IS NOT NULL) THEN pg_catalog.array_agg(fields ->> k.name ORDER BY k.place) ELSE '{}' END
  FROM pg_catalog.unnest(pgaa.key_columns(relation)) WITH ORDINALITY AS k(name, place)
$function$;

-- Records an incident. Its `kept_row` has the reason and the old row.
CREATE OR REPLACE FUNCTION pgaa.keep_late_row(incident int8, kind text, name text, old_row jsonb, new_row jsonb, reason text) RETURNS void
    LANGUAGE sql AS $function$
INSERT INTO pgaa.incident_outbox (id, kind, relation, key, lost_row, kept_row, other_relation)
VALUES (incident, coalesce(kind, CASE WHEN old_row IS NULL THEN 'late_insert' WHEN new_row IS NULL THEN 'late_delete' ELSE 'late_update' END),
        name, pgaa.key_in(coalesce(old_row, new_row), pg_catalog.to_regclass(name)), coalesce(new_row, old_row),
        pg_catalog.jsonb_build_object('reason', reason, 'old_row', old_row), name)
    ON CONFLICT DO NOTHING
$function$;

-- Another attempt may succeed after these errors: deadlocks, a lack of resources, lock timeouts, and failures of the system.
CREATE OR REPLACE FUNCTION pgaa.is_transient(state text) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN state ~ '^(40|53|55P03|57|58)';

-- The module calls it for each late change, the `place`th of its table in its transaction. An empty array stands for no row.
CREATE OR REPLACE FUNCTION pgaa.carry_row(route_text text, old_text text[], new_text text[], committed_at timestamptz, place int8)
    RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    route jsonb := route_text;
    name text := coalesce(route ->> 'copy', route ->> 'target', route ->> 'table');
    target oid := pg_catalog.to_regclass(route ->> 'target');
    sent jsonb := nullif(pg_catalog.jsonb_object(new_text), '{}');
    old_row jsonb := nullif(pg_catalog.jsonb_object(old_text), '{}');
    new_row jsonb := sent;
    committed_us int8 := extract(epoch FROM committed_at) * 1000000;
    incident int8 := pgaa.incident_id('late', route ->> 'table', old_text || new_text, pg_catalog.concat(committed_us, '/', place));
    converted record;
BEGIN
    BEGIN
        old_row := (pgaa.convert_row(route -> 'steps', old_row, false)).fields;
        SELECT c.* INTO converted FROM pgaa.convert_row(route -> 'steps', new_row, old_row IS NULL) AS c;
        new_row := converted.fields;
        IF target IS NOT NULL AND converted.varying_columns IS NOT NULL AND converted.varying_columns && pgaa.key_columns(target) THEN
            PERFORM pgaa.compare_whole(name), pgaa.keep_late_row(incident, 'late_doubt', name, NULL, sent,
                                                                 'each node that had the row gave it another key, so it may exist twice');
            RETURN;
        ELSIF target IS NOT NULL THEN
            PERFORM pgaa.place_row(target, old_row, new_row, NULL);
        END IF;
    EXCEPTION WHEN OTHERS OR assert_failure THEN
        IF pgaa.is_transient(SQLSTATE) THEN
            RAISE;
        END IF;
        PERFORM pgaa.set_row_aside(incident, coalesce(route ->> 'target', name), target, old_row, new_row, SQLERRM, committed_us,
                                   SQLSTATE ~ '^(42|3F)');
        RETURN;
    END;
    IF route ->> 'copy' IS NOT NULL AND pg_catalog.to_regclass(name) IS NOT NULL THEN
        INSERT INTO pgaa.late_change (incident, relation, old_row, new_row, not_after)
        VALUES (incident, pg_catalog.to_regclass(name), old_row, new_row, coalesce((route ->> 'copied_at')::timestamptz, committed_at));
    ELSIF target IS NULL THEN
        PERFORM pgaa.keep_late_row(incident, NULL, name, old_row, sent, 'its table was dropped or replaced');
    ELSIF converted.is_trimmed AND route @? '$.steps[*].adds' THEN
        PERFORM pgaa.keep_late_row(incident, 'late_doubt', name, old_row, sent,
                                   'it was applied without a dropped column, which the migration may have copied to a new one');
    ELSIF converted.is_trimmed OR pg_catalog.to_regclass(route ->> 'table') <> target THEN
        INSERT INTO pgaa.repairs (relation, key, rule, before, after, committed_at)
        VALUES (name, pgaa.key_in(coalesce(new_row, old_row), target), 'written before a schema change of another node, which ' ||
                    CASE WHEN converted.is_trimmed THEN 'dropped a column' ELSE 'gave the name of its table to another one' END,
                coalesce(sent, old_row), new_row, committed_at);
    END IF;
END
$function$;

-- Queues the rows of a change that this node has skipped, so that the row check compares them.
CREATE OR REPLACE FUNCTION pgaa.queue_change(name text, target oid, old_row jsonb, new_row jsonb, committed_us int8) RETURNS void
    LANGUAGE sql AS $function$
SELECT pgaa.queue_rows(pg_catalog.jsonb_agg(DISTINCT pg_catalog.jsonb_build_object(
           'table', name, 'key', k.key, 'cut', k.key = '{}', 'by', 'skipped', 'skipped_us', committed_us))::text)
  FROM pg_catalog.unnest(ARRAY[old_row, new_row]) AS r(fields), pgaa.key_in(r.fields, target) AS k(key)
 WHERE r.fields IS NOT NULL
$function$;

-- Keeps a change that doesn't fit, and has its row compared: the nodes that had it before the schema change have removed it. If the
-- conversion `lacks_object`, such as a function that the migration has dropped, they have converted it, and the row check brings it.
CREATE OR REPLACE FUNCTION pgaa.set_row_aside(incident int8, name text, target oid, old_row jsonb, new_row jsonb, reason text, committed_us int8,
                                              lacks_object boolean) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    IF target IS NOT NULL THEN
        PERFORM pgaa.queue_change(name, target, old_row, new_row, committed_us);
        IF lacks_object AND pgaa.key_in(new_row, target) <> '{}' THEN
            INSERT INTO pgaa.repairs (relation, key, rule, before)
            VALUES (name, pgaa.key_in(new_row, target), 'written before a schema change of another node, and left to the row check', new_row);
            RETURN;
        END IF;
        -- Without a key nothing can restore the old row there, so it goes here too.
        IF (old_row, new_row) IS NOT NULL AND pgaa.key_index(target) IS NULL THEN
            BEGIN
                PERFORM pgaa.place_row(target, old_row, NULL, NULL);
                old_row := NULL;
            EXCEPTION WHEN raise_exception OR data_exception THEN
                NULL;
            END;
        END IF;
    END IF;
    PERFORM pgaa.keep_late_row(incident, NULL, name, old_row, new_row, reason);
END
$function$;

-- The module calls it for a row that its author's sender could not read (agent/module/src/mesh/unreadable.rs).
CREATE OR REPLACE FUNCTION pgaa.note_unreadable_row(name text, reason text, committed_at timestamptz) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.compare_whole(name),
            pgaa.keep_late_row(pgaa.incident_id('unreadable', name, '{}', extract(epoch FROM committed_at)::text), 'unreadable', name, NULL, NULL, reason);
END
$function$;
