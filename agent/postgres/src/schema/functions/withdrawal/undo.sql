-- Each node makes its rows follow the history of the latest term. docs/design/late-commits.md

-- Inverts a change that has left `new_row`, which has at least the key. Returns the row that an insert has written.
-- If another role has written the row since, the row stays as it is, as on the nodes that never had the commit.
CREATE OR REPLACE FUNCTION pgaa.invert_change(target oid, old_row jsonb, new_row jsonb) RETURNS jsonb LANGUAGE plpgsql AS $function$
DECLARE
    -- Any time but infinity queues the row for the row check. A concurrent change may have lost against the commit here.
    not_after timestamptz := CASE target WHEN 'pgaa.late_outcome'::regclass THEN 'infinity'::timestamptz ELSE '9999-01-01' END;
    met jsonb;
    counters text[];
BEGIN
    IF old_row IS NULL THEN
        met := pgaa.locked_row(target, new_row);
        counters := pgaa.counters_in(target, met, new_row);
        -- Other sites have added to the row's counters, so subtract this insert's amounts instead of deleting the row.
        IF counters <> '{}' AND pgaa.pick_columns(met, counters) <> pgaa.pick_columns(new_row, counters) THEN
            old_row := pgaa.without_counts(target, new_row, counters);
        END IF;
    END IF;
    BEGIN
        PERFORM pgaa.write_change(target, new_row, old_row, not_after);
    EXCEPTION WHEN raise_exception OR integrity_constraint_violation THEN
        PERFORM pgaa.queue_change(pgaa.name_of(target), target, old_row, new_row, pgaa.applied_commit_us());
    END;
    RETURN met || new_row;
END
$function$;

-- Undoes a commit, and saves its changes as they would have arrived.
CREATE OR REPLACE FUNCTION pgaa.undo_commit(logged pgaa.undo_log) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    id int8 := pgaa.late_commit_id(logged.term, logged.ticket);
    entry record;
    inverse record;
    inserted jsonb;
BEGIN
    IF logged.changes IS NULL THEN
        RAISE EXCEPTION 'it has changed more rows than the undo log takes';
    END IF;
    FOR entry IN SELECT c.* FROM pgaa.logged_changes(logged) AS c ORDER BY c.place DESC LOOP
        -- An update has logged only the new values that differ.
        entry.new_row := coalesce(entry.old_row, '{}') || entry.new_row;
        inverse := pgaa.convert_change(entry.relation, logged.schema_version, entry.new_row, entry.old_row);
        IF inverse.target IS NULL THEN
            INSERT INTO pgaa.saved_change VALUES (id, entry.place, entry.relation, logged.schema_version, entry.old_row, entry.new_row);
            CONTINUE;
        ELSIF entry.truncated IS NULL THEN
            inserted := pgaa.invert_change(inverse.target, inverse.new_row, inverse.old_row);
            -- Another role has deleted the row.
            CONTINUE WHEN entry.old_row IS NULL AND inserted IS NULL;
        ELSE
            PERFORM pgaa.invert_change(c.target, c.new_row, NULL)
               FROM pg_catalog.jsonb_array_elements(entry.truncated) AS r(fields),
                    pgaa.convert_change(entry.relation, logged.schema_version, NULL, r.fields) AS c;
            inserted := NULL;
        END IF;
        INSERT INTO pgaa.saved_change
        VALUES (id, entry.place, pgaa.name_of(inverse.target), pgaa.schema_version(),
                pgaa.identity_of(inverse.new_row, inverse.target)
                || coalesce(pgaa.pick_columns(inverse.new_row, pgaa.counters_in(inverse.target, inverse.new_row, inverse.old_row)), '{}'),
                coalesce(inserted, inverse.old_row));
    END LOOP;
    PERFORM pgaa.save_commit(logged.term, logged.ticket), pgaa.note_undone(logged);
END
$function$;

-- Undoes the commits that a term's history excludes, the last one first. Then applies the saved commits that the history includes. Those
-- exist if this node had followed a term that the winner of `latest` didn't know.
CREATE OR REPLACE FUNCTION pgaa.follow_history(latest pgaa.term) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    logged pgaa.undo_log;
    has_undone boolean := false;
    restored int8;
    missed record;
BEGIN
    FOR logged IN
        SELECT u.*
          FROM pgaa.term AS t
          LEFT JOIN pgaa.history_of(latest.id) AS h ON h.term = t.id
         CROSS JOIN LATERAL pg_catalog.unnest('{[0,9223372036854775807)}' - coalesce(h.kept, '{}')) AS x(tickets)
         CROSS JOIN LATERAL (SELECT e.* FROM pgaa.undo_log AS e
                              WHERE e.term = t.id AND e.ticket >= pg_catalog.lower(x.tickets) AND e.ticket < pg_catalog.upper(x.tickets) OFFSET 0) AS u
         WHERE t.home = latest.home AND NOT EXISTS (SELECT FROM pgaa.late_commit AS c WHERE c.id = pgaa.late_commit_id(u.term, u.ticket))
         ORDER BY t.era DESC, t.number DESC, u.ticket DESC
    LOOP
        PERFORM pgaa.undo_commit(logged);
        has_undone := true;
    END LOOP;
    FOR restored IN
        SELECT c.id FROM pgaa.late_commit AS c JOIN pgaa.history_of(latest.id) AS h ON h.term = c.term AND h.kept @> c.ticket
          JOIN pgaa.term AS t ON t.id = c.term
         ORDER BY t.era, t.number, c.ticket
    LOOP
        PERFORM pgaa.write_saved_changes(restored);
        DELETE FROM pgaa.saved_change AS s WHERE s.late_commit = restored;
        DELETE FROM pgaa.late_commit AS c WHERE c.id = restored;
    END LOOP;
    -- Retry the unapplied changes of tables without a key: the undo may have restored the rows that they didn't find.
    FOR missed IN SELECT u.ctid, u.old_row, u.new_row, pg_catalog.to_regclass(pgaa.present_name(u.relation)) AS target
                    FROM pgaa.unapplied_change AS u WHERE has_undone ORDER BY u.arrived_at, u.ctid LOOP
        CONTINUE WHEN missed.target IS NULL;
        IF pgaa.apply_row_change(missed.target, missed.old_row, missed.new_row, NULL) THEN
            DELETE FROM pgaa.unapplied_change AS u WHERE u.ctid = missed.ctid;
        END IF;
    END LOOP;
    PERFORM pgaa.check_deferred();
EXCEPTION WHEN OTHERS OR assert_failure THEN
    IF pgaa.is_transient(SQLSTATE) THEN
        RAISE;
    END IF;
    -- The stream stops here, and the agent resynchronises this node.
    RAISE EXCEPTION 'this node can''t undo a late commit of a former home: %', SQLERRM USING ERRCODE = 'PGAA3';
END
$function$;

-- The trigger of pgaa.term. Each node follows the term's history by itself, so the resulting changes aren't relayed.
CREATE OR REPLACE FUNCTION pgaa.receive_term() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    -- A join copies the table.
    IF NOT pg_catalog.current_setting('application_name') ^@ 'pglogical apply' THEN
        RETURN NULL;
    END IF;
    -- After a forced move the former home writes until it learns of the new term, at the latest here.
    PERFORM pgaa.enter_site_phase(NEW.number, 0, 0, NEW.home, false) WHERE NOT pgaa.is_superseded(NEW.id);
    PERFORM pgaa.lock_home(NEW.home), pgaa.invalidate_relation(TG_RELID);
    IF NOT pgaa.is_superseded(NEW.id) THEN
        PERFORM pg_catalog.pg_logical_emit_message(true, 'pgaa.trigger_begin', '');
        PERFORM pgaa.follow_history(NEW);
        PERFORM pg_catalog.pg_logical_emit_message(true, 'pgaa.trigger_end', '');
    END IF;
    RETURN NULL;
END
$function$;

-- The trigger of pgaa.withdrawn_change, for the entry with which a member of 0.6.0 ends a withdrawal. This node has applied that commit.
CREATE OR REPLACE FUNCTION pgaa.receive_withdrawal() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF pg_catalog.current_setting('application_name') ^@ 'pglogical apply' THEN
        PERFORM pgaa.compare_whole(t.relation) FROM (SELECT DISTINCT w.relation FROM pgaa.withdrawn_change AS w WHERE w.incident = NEW.incident) AS t;
    END IF;
    RETURN NEW;
END
$function$;
