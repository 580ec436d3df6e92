-- Drops the functions of earlier releases that the server module has replaced, with the triggers that call them. The last
-- line of names has those with another signature now: the files that follow create them again.
DO $retired$
DECLARE
    names CONSTANT name[] := '{alters_plain_sequence, caller, change_for_this_node, changed_rows, check_of_detached,
        columns_for_like, concerns_failed_one, drop_owned_here, drops_nothing_permanent, ends_with_table, fill_views,
        first_words, for_this_node, forget_failed_ones, frees_names, grants_temporary, has_tag, ignores_statement, in_word,
        is_temporary, keep_table_names, last_place, mask, names_nothing, names_temporary, note_caller, note_concurrent,
        note_keyless, note_settings, objects_in, place_of, prepare_restart, refuse_second_migration, relation_in,
        renames_tables, reuses_name, run_missed, statement_ends, statement_in, statement_of, statements, stays_here, table_of, token_end,
        unmask, widen_sequences, widening_of, with_version, without_comments, write_expressions,
        forget_expressions, guard_generated, guard_names, leave_out, release_names, restore_after, restore_generated, with_guard,
        end_streams_waiting_for, follow_renamed_schemas, has_former_name, keep_dropped_rows, keep_late_rows, keys_of, make_way,
        missed_since, note_changed_tables, note_freed_names, note_reused_names, put_back, put_into_partition, queue_dropped_rows,
        send_late_rows, was_renamed, finish_restart, refuse_descending, shared_sequences, widen_retyped,
        insert_fitting, keep_stranded_rows, merge_skipped_change, replay_rows, stranded_tables, due_refreshes, refresh_view, take_own_ranges, server_usage,
        applies_row_changes, follow_modules, follow_whole_database, has_older_module, needs_veto_trigger, oldest_module, request_stream, refuse_shared_roles,
        admission, admitting_home, check_references, check_untouched, enter_lease_term, find_row, hold_change, home_for, is_increment,
        is_latest_home, is_merged_table, is_withdrawn, judge_late_commit, latest_home, latest_lease_term, note_displaced,
        note_displaced_for_site, note_unapplied, publish_withdrawals, read_row, record_term, record_withdrawal, report_displaced, site_term,
        truncated_rows, undo_change, undo_held_changes, undo_of, was_unanswered, withdrawn_cause,
        announce_change, lift_limits, note_unsent, note_values, policies_forced, publish_change, revive_roles,
        run_statement, take_turn}';
    retired oid[] := ARRAY(SELECT f.oid FROM pg_catalog.pg_proc AS f
                            WHERE f.pronamespace = 'pgaa'::regnamespace AND f.proname = ANY (names));
    member record;
BEGIN
    -- Earlier releases kept late rows from pglogical by changes of the catalog.
    IF pg_catalog.to_regproc('pgaa.restore_generated') IS NOT NULL THEN
        PERFORM pgaa.restore_generated();
    END IF;
    -- The withdrawals that 0.6.0 has left unfinished become incidents, and their tables are compared.
    IF pg_catalog.to_regproc('pgaa.publish_withdrawals') IS NOT NULL AND pg_catalog.to_regclass('pgaa.held_change') IS NOT NULL THEN
        INSERT INTO pgaa.withdrawn_change
        SELECT h.incident, h.place, h.author, h.term, h.committed_at, h.relation, h.old_row, h.new_row FROM pgaa.held_change AS h
            ON CONFLICT DO NOTHING;
        PERFORM pgaa.keep_late_row(h.incident, 'withdrawn', h.relation, h.old_row, h.new_row, h.reason)
           FROM pgaa.held_change AS h WHERE h.reason IS NOT NULL;
        PERFORM pgaa.compare_whole(t.relation)
           FROM (SELECT h.relation FROM pgaa.held_change AS h UNION SELECT d.relation FROM pgaa.displaced_commit AS d) AS t;
    END IF;
    FOR member IN
        SELECT o.type, o.identity
          FROM pg_catalog.pg_depend AS d
         CROSS JOIN LATERAL pg_catalog.pg_identify_object(d.classid, d.objid, 0) AS o
         WHERE d.deptype = 'e'
           AND (d.classid = 'pg_catalog.pg_proc'::regclass AND d.objid = ANY (retired)
                OR d.classid = 'pg_catalog.pg_class'::regclass
                   AND d.objid IN (pg_catalog.to_regclass('pgaa.code_lock'), pg_catalog.to_regclass('pgaa.statement_place'),
                                   pg_catalog.to_regclass('pgaa.held_change'), pg_catalog.to_regclass('pgaa.displaced_commit'))
                OR d.classid = 'pg_catalog.pg_event_trigger'::regclass
                   AND d.objid IN (SELECT t.oid FROM pg_catalog.pg_event_trigger AS t WHERE t.evtfoid = ANY (retired)))
    LOOP
        EXECUTE pg_catalog.format('ALTER EXTENSION pglogical DROP %s %s', member.type, member.identity);
    END LOOP;
    IF retired <> '{}' THEN
        EXECUTE pg_catalog.format('DROP FUNCTION %s CASCADE', pg_catalog.array_to_string(retired::regprocedure[], ', '));
    END IF;
    DROP TABLE IF EXISTS pgaa.code_lock, pgaa.held_change, pgaa.displaced_commit;
    DROP SEQUENCE IF EXISTS pgaa.statement_place;
    BEGIN
        DROP FUNCTION IF EXISTS pg_catalog.setval(text, int8), pg_catalog.setval(text, int8, boolean);
    -- A view or function of the application is bound to one. They go on working.
    EXCEPTION WHEN dependent_objects_still_exist THEN
        NULL;
    END;
END
$retired$;

-- A node that joined an earlier release may have copied a call of it in a generated column.
CREATE OR REPLACE FUNCTION pgaa.fills_defaults() RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN false; END';
