-- Reads, converts and writes the changes of late commits. docs/design/late-commits.md

-- The module replaces the next three bodies. This one returns the row with the key of `wanted`, or with all its values if the table has no key.
CREATE OR REPLACE FUNCTION pgaa.lock_row(relation oid, wanted text[]) RETURNS text[] LANGUAGE plpgsql STRICT AS $function$
BEGIN
    RAISE EXCEPTION 'PostgreSQL runs without pgaa''s server module' USING ERRCODE = 'feature_not_supported';
END
$function$;

-- Locks a row with all these values, and returns whether there is one.
CREATE OR REPLACE FUNCTION pgaa.has_row(relation oid, wanted text[]) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RETURN false; END';

-- The schema changes that this node has: see agent/module/src/mesh/schema_version.rs.
CREATE OR REPLACE FUNCTION pgaa.schema_version() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

CREATE OR REPLACE FUNCTION pgaa.locked_row(relation oid, wanted jsonb) RETURNS jsonb LANGUAGE sql
    RETURN pg_catalog.jsonb_object(pgaa.lock_row(relation, pgaa.row_text(wanted)));

-- Do the changes of this table go into the undo log? The module calls this before it logs them.
CREATE OR REPLACE FUNCTION pgaa.has_undo_log(relation oid) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN pgaa.set_of(relation) IS NOT NULL;
END
$function$;

-- The entries of a commit's undo log (agent/module/src/session/home/undo_log.rs). For a TRUNCATE, `truncated` has the removed rows.
CREATE OR REPLACE FUNCTION pgaa.logged_changes(logged pgaa.undo_log)
    RETURNS TABLE (place int8, relation text, old_row jsonb, new_row jsonb, truncated jsonb) LANGUAGE sql IMMUTABLE AS $function$
SELECT e.place, e.entry ->> 0, nullif(e.entry -> 1, 'null'), nullif(e.entry -> 2, 'null'), e.entry -> 3
  FROM pg_catalog.jsonb_array_elements(logged.changes::jsonb) WITH ORDINALITY AS e(entry, place)
$function$;

-- These columns of a row.
CREATE OR REPLACE FUNCTION pgaa.pick_columns(fields jsonb, names text[]) RETURNS jsonb LANGUAGE plpgsql IMMUTABLE STRICT AS $function$
BEGIN
    RETURN (SELECT pg_catalog.jsonb_object_agg(n.name, fields -> n.name) FROM pg_catalog.unnest(names) AS n(name) WHERE fields ? n.name);
END
$function$;

-- What identifies a row: the columns of its key, or all.
CREATE OR REPLACE FUNCTION pgaa.identity_of(fields jsonb, relation oid) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $function$
BEGIN
    RETURN coalesce(pgaa.pick_columns(fields, pgaa.key_columns(relation)), fields);
END
$function$;

-- The counters of a merged table that are numbers in both rows. A change from one row to the other adds to them.
CREATE OR REPLACE FUNCTION pgaa.counters_in(target oid, old_row jsonb, new_row jsonb) RETURNS text[] LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN ARRAY(SELECT a.attname::text
                   FROM pgaa.merge_rule AS m JOIN pg_catalog.pg_attribute AS a ON a.attrelid = target AND a.attnum = ANY (m.counters)
                  WHERE m.relation = target::int8 AND old_row ->> a.attname ~ '[0-9]' AND new_row ->> a.attname ~ '[0-9]');
END
$function$;

-- The key of a row, with 0 in place of these counters.
CREATE OR REPLACE FUNCTION pgaa.without_counts(target oid, fields jsonb, counters text[]) RETURNS jsonb LANGUAGE sql STABLE
    RETURN pgaa.identity_of(fields, target) || pg_catalog.jsonb_object(counters, pg_catalog.array_fill('0'::text, ARRAY[pg_catalog.cardinality(counters)]));

-- The value of a counter, which may be money.
CREATE OR REPLACE FUNCTION pgaa.amount_of(value text) RETURNS numeric LANGUAGE sql IMMUTABLE RETURN pg_catalog.translate(value, '$,', '')::numeric;

-- Converts a change to the present definition of its table. `target` is NULL if the table's rows are gone.
CREATE OR REPLACE FUNCTION pgaa.convert_change(relation text, version text, INOUT old_row jsonb, INOUT new_row jsonb, OUT target oid)
    LANGUAGE plpgsql AS $function$
DECLARE
    route jsonb := CASE WHEN version NOT IN ('', pgaa.schema_version()) THEN (pgaa.late_route(relation, version))[2] END;
BEGIN
    target := pg_catalog.to_regclass(CASE WHEN route IS NULL THEN relation WHEN route ->> 'copy' IS NULL THEN route ->> 'target' END);
    IF route IS NOT NULL AND target IS NOT NULL THEN
        new_row := (pgaa.convert_row(route -> 'steps', new_row, old_row IS NULL)).fields;
        old_row := (pgaa.convert_row(route -> 'steps', old_row, false)).fields;
    END IF;
END
$function$;

-- As pgaa.place_row(), but a counter's difference is added to its current value, whatever that is.
CREATE OR REPLACE FUNCTION pgaa.write_change(target oid, old_row jsonb, new_row jsonb, not_after timestamptz) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    counters text[] := pgaa.counters_in(target, old_row, new_row);
    met jsonb;
    counter text;
BEGIN
    IF counters <> '{}' THEN
        met := pgaa.locked_row(target, old_row);
        FOREACH counter IN ARRAY pgaa.counters_in(target, pgaa.pick_columns(old_row, counters), met) LOOP
            new_row := new_row || pg_catalog.jsonb_build_object(counter, (
                pgaa.amount_of(met ->> counter) + pgaa.amount_of(new_row ->> counter) - pgaa.amount_of(old_row ->> counter))::text);
            old_row := old_row - counter;
        END LOOP;
    END IF;
    PERFORM pgaa.place_row(target, old_row, new_row, not_after);
END
$function$;

-- Writes the saved changes of a late commit. Raises an error if one doesn't fit.
CREATE OR REPLACE FUNCTION pgaa.write_saved_changes(id int8) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    saved pgaa.saved_change;
    one record;
    counters text[];
    emptied regclass[];
BEGIN
    FOR saved IN SELECT s.* FROM pgaa.saved_change AS s WHERE s.late_commit = id ORDER BY s.place LOOP
        IF saved.relation IS NULL THEN
            PERFORM pg_catalog.pg_logical_emit_message(true, saved.new_row ->> 'prefix', pg_catalog.decode(saved.new_row ->> 'content', 'hex'))
              WHERE saved.new_row ? 'prefix';
            CONTINUE;
        END IF;
        one := pgaa.convert_change(saved.relation, saved.schema_version, saved.old_row, saved.new_row);
        IF one.target IS NULL THEN
            RAISE EXCEPTION 'its table was dropped or changed';
        ELSIF one.old_row IS NULL AND one.new_row IS NULL THEN
            -- Tables that refer to each other can only be truncated together.
            emptied := emptied || one.target::regclass;
            CONTINUE;
        END IF;
        PERFORM pgaa.truncate_tables(emptied);
        emptied := NULL;
        counters := CASE WHEN one.old_row IS NULL THEN pgaa.counters_in(one.target, one.new_row, one.new_row) END;
        -- Two inserts of one row of a merged table add up.
        IF counters <> '{}' AND pgaa.locked_row(one.target, one.new_row) - counters <@ one.new_row THEN
            one.old_row := pgaa.without_counts(one.target, one.new_row, counters);
        END IF;
        PERFORM pgaa.write_change(one.target, one.old_row, one.new_row, 'infinity');
    END LOOP;
    PERFORM pgaa.truncate_tables(emptied);
END
$function$;

-- The module calls the next two functions when a late commit arrives, and this one for each of its changes. An empty array stands for no
-- row, and an empty name for a logical message.
CREATE OR REPLACE FUNCTION pgaa.save_change(term int8, ticket int8, place int8, name text, version text, old_text text[], new_text text[])
    RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    INSERT INTO pgaa.saved_change
    VALUES (pgaa.late_commit_id(term, ticket), place, nullif(name, ''), version, nullif(pg_catalog.jsonb_object(old_text), '{}'),
            nullif(pg_catalog.jsonb_object(new_text), '{}'));
END
$function$;

-- Records a late commit. The row may already exist, because a relay that has saved the commit sends it too.
CREATE OR REPLACE FUNCTION pgaa.save_commit(term int8, ticket int8) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    INSERT INTO pgaa.late_commit VALUES (pgaa.late_commit_id(term, ticket), term, ticket) ON CONFLICT DO NOTHING;
END
$function$;
