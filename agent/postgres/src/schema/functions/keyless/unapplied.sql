-- Changes that have found no row. The row may still come from a third node, or a concurrent change has taken it.

-- Tries a table's changes again, in the order of their commits. Returns whether one was applied.
CREATE OR REPLACE FUNCTION pgaa.retry_row_changes(sent_name text, target oid) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    change record;
    applied tid[] := '{}';
BEGIN
    FOR change IN
        SELECT u.ctid, u.old_row, u.new_row, u.was_tried, pg_catalog.pg_xact_commit_timestamp(u.xmin) AS committed_at
          FROM pgaa.unapplied_change AS u
         WHERE u.relation = sent_name
         ORDER BY committed_at, u.arrived_at, u.ctid
    LOOP
        -- A row of the change's own transaction was written after the change, if that has looked for it in vain.
        IF change.was_tried THEN
            change.committed_at := change.committed_at - interval '1 microsecond';
        END IF;
        -- Those that a join has copied have lost their time.
        IF pgaa.apply_row_change(target, change.old_row, change.new_row,
                                 CASE WHEN change.committed_at > '2001-01-01' THEN change.committed_at END) THEN
            applied := applied || change.ctid;
        END IF;
    END LOOP;
    PERFORM pgaa.check_deferred();
    DELETE FROM pgaa.unapplied_change AS u WHERE u.ctid IN (SELECT pg_catalog.unnest(applied));
    RETURN FOUND;
EXCEPTION
WHEN lock_not_available OR deadlock_detected OR insufficient_resources THEN
    RAISE;
-- The table refuses them, so they are discarded like those without a row.
WHEN OTHERS THEN
    RETURN false;
END
$function$;

-- Applies what can be applied. All that the changes up to `complete_at` can depend on has arrived: the rest of these is
-- recorded as conflicts, and their tables are compared.
CREATE OR REPLACE FUNCTION pgaa.settle_row_changes(complete_at timestamptz) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    sent_name text;
    target oid;
BEGIN
    FOR sent_name IN SELECT DISTINCT u.relation FROM pgaa.unapplied_change AS u LOOP
        target := pg_catalog.to_regclass(pgaa.present_name(sent_name));
        WHILE target IS NOT NULL AND pgaa.retry_row_changes(sent_name, target) LOOP
        END LOOP;
        WITH discarded AS (
            DELETE FROM pgaa.unapplied_change AS u WHERE u.relation = sent_name AND u.arrived_at <= complete_at
            RETURNING u.arrived_at, u.old_row, u.new_row, u.xmin AS applier
        )
        INSERT INTO pgaa.conflict_history (local_conflict_time, object_schema, object_name, remote_node,
                                           remote_commit_time, conflict_type, conflict_resolution, concurrent, remote_tuple)
        SELECT d.arrived_at, (pg_catalog.parse_ident(sent_name))[1], (pg_catalog.parse_ident(sent_name))[2],
               (SELECT k.node FROM pgaa.origin_node AS k WHERE k.number = o.roident::int8), o.timestamp,
               CASE WHEN d.new_row IS NULL THEN 'delete_missing' ELSE 'update_missing' END, 'skip', true,
               pg_catalog.json_object(coalesce(d.new_row, d.old_row))
          FROM discarded AS d
         CROSS JOIN LATERAL pg_catalog.pg_xact_commit_timestamp_origin(d.applier) AS o;
        IF FOUND THEN
            PERFORM pgaa.mark_unverified(target, 'queued');
            -- Record an incident too: the comparison finds no difference if the author of these changes is resynchronised or leaves.
            PERFORM pgaa.record_lost_writes(target, true) WHERE target IS NOT NULL;
        END IF;
    END LOOP;
END
$function$;
