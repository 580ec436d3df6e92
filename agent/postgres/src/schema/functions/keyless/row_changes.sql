-- Updates and deletes that travel through pgaa.row_change: see docs/design/row-changes.md. The module replaces
-- send_row_change() and apply_row_change(), and takes these messages out of the stream before any trigger fires.

-- Without the module the table stays writable, and its changes stay on this node.
CREATE OR REPLACE FUNCTION pgaa.send_row_change() RETURNS trigger LANGUAGE plpgsql AS $function$
BEGIN
    IF TG_OP OPERATOR(pg_catalog.=) 'DELETE' THEN
        RETURN OLD;
    END IF;
    RETURN NEW;
END
$function$;

-- Lets the change pass to store_row_change().
CREATE OR REPLACE FUNCTION pgaa.receive_row_change() RETURNS trigger LANGUAGE plpgsql AS $function$
BEGIN
    RETURN NEW;
END
$function$;

-- Changes one row that has the old values and is not newer than `committed_at`, as the table's owner. Inserts a row if
-- there are no old values. Returns whether it has.
CREATE OR REPLACE FUNCTION pgaa.apply_row_change(relation oid, old_row text[], new_row text[], committed_at timestamptz)
    RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    RAISE EXCEPTION 'PostgreSQL runs without pgaa''s server module' USING ERRCODE = 'feature_not_supported';
END
$function$;

-- Keeps a change that has found no row. An empty new row stands for a delete.
CREATE OR REPLACE FUNCTION pgaa.keep_unapplied(relation text, old_row text[], new_row text[]) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    INSERT INTO pgaa.unapplied_change (relation, old_row, new_row, was_tried) VALUES (relation, old_row, nullif(new_row, '{}'), true);
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.store_row_change() RETURNS trigger LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pgaa.keep_unapplied(NEW.relation, NEW.old_row, NEW.new_row);
    RETURN NULL;
END
$function$;

-- A JSON object as a row of pgaa.row_change has it: each name, then its value.
CREATE OR REPLACE FUNCTION pgaa.row_text(columns jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE AS $function$
SELECT pg_catalog.array_agg(p.part ORDER BY c.key, p.place)
  FROM pg_catalog.jsonb_each_text(nullif(columns, 'null')) AS c
 CROSS JOIN LATERAL (VALUES (1, c.key), (2, c.value)) AS p(place, part)
$function$;

-- Has this server loaded the module? Without it any role can define the setting as a placeholder, which has the flag NO_SHOW_ALL.
CREATE OR REPLACE FUNCTION pgaa.has_module() RETURNS boolean LANGUAGE sql STABLE AS $function$
SELECT coalesce('NO_SHOW_ALL' <> ALL (pg_catalog.pg_settings_get_flags('pgaa.module_version')), false)
$function$;

-- Queues a table for a comparison without repairs. It keeps a worse state that it has.
CREATE OR REPLACE FUNCTION pgaa.mark_unverified(marked oid, new_state text) RETURNS void LANGUAGE sql STRICT AS $function$
INSERT INTO pgaa.unverified_table AS u (relation, state) VALUES (marked, new_state)
    ON CONFLICT (relation) DO UPDATE
   SET queued_at = excluded.queued_at,
       state = CASE WHEN u.state = 'queued' OR new_state = 'differs' THEN new_state ELSE u.state END
 WHERE u.state <> 'differs' OR new_state <> 'differs'
$function$;

-- Notes whether this server sends row changes, which requires the module. When it begins to, its tables without a key may
-- differ from those of other nodes. Returns whether that has changed.
CREATE OR REPLACE FUNCTION pgaa.note_module() RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    UPDATE pgaa.local AS l SET sends_row_changes = pgaa.has_module() WHERE l.sends_row_changes <> pgaa.has_module();
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM pgaa.mark_unverified(c.oid, 'unsent')
       FROM pgaa.replicable_tables() AS t(relation)
       JOIN pg_catalog.pg_class AS c ON c.oid = t.relation
      WHERE pgaa.has_module() AND (c.relreplident IN ('f', 'n') OR NOT EXISTS (
                SELECT FROM pg_catalog.pg_index AS x WHERE x.indrelid = c.oid AND x.indisprimary AND x.indimmediate));
    RETURN true;
END
$function$;
