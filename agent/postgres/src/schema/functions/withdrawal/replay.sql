-- The current home replays each late commit as its own write, or withdraws it. docs/design/late-commits.md

-- The module replaces this body. It makes the transaction a write of this home, and returns false unless this server is that home. If the
-- home no longer has a lease, the server that runs scheduled jobs counts as the home.
CREATE OR REPLACE FUNCTION pgaa.admit_replay(home int8) RETURNS boolean LANGUAGE plpgsql STRICT AS 'BEGIN RETURN false; END';

-- A digest that identifies a row, or its table if `fields` is NULL. It is NULL if the change only adds to counters, because such a change
-- commutes with all others.
CREATE OR REPLACE FUNCTION pgaa.row_digest(saved pgaa.saved_change, fields jsonb) RETURNS uuid LANGUAGE plpgsql STABLE AS $function$
DECLARE
    target oid := pg_catalog.to_regclass(pgaa.present_name(saved.relation));
    counters text[] := pgaa.counters_in(target, saved.old_row, saved.new_row);
BEGIN
    RETURN CASE WHEN counters = '{}' OR saved.new_row - counters <> pgaa.identity_of(saved.old_row, target)
                THEN pg_catalog.md5(pg_catalog.concat(pgaa.present_name(saved.relation), pgaa.identity_of(fields, target)))::uuid END;
END
$function$;

-- Finds the commit's first change that depends on a withdrawn commit, which has written the same row or truncated its table.
CREATE OR REPLACE FUNCTION pgaa.find_dependent_change(late pgaa.late_commit, OUT relation text, OUT fields jsonb, OUT reason text)
    LANGUAGE plpgsql AS $function$
BEGIN
    SELECT s.relation, coalesce(s.old_row, s.new_row), 'it depends on incident ' || w.incident INTO relation, fields, reason
      FROM pgaa.saved_change AS s
     CROSS JOIN LATERAL (SELECT ARRAY[pgaa.row_digest(s, s.old_row), pgaa.row_digest(s, NULL)] OFFSET 0) AS d(digests)
     CROSS JOIN LATERAL (
           SELECT e.incident
             FROM (SELECT a.incident FROM pgaa.withdrawn_change AS a WHERE a.touched && d.digests OFFSET 0) AS e
             JOIN pgaa.late_outcome AS o ON o.late_commit = e.incident AND o.is_withdrawn
             JOIN pgaa.late_commit AS c ON c.id = e.incident
             JOIN pgaa.history_of(late.term) AS h ON h.term = c.term AND h.kept @> c.ticket
            LIMIT 1) AS w
     WHERE s.late_commit = late.id AND s.relation IS NOT NULL
     ORDER BY s.place LIMIT 1;
END
$function$;

-- Finds the first row that no longer has the old values that the commit saw. Locks the rows that still have them.
CREATE OR REPLACE FUNCTION pgaa.find_changed_row(logged pgaa.undo_log, OUT relation text, OUT fields jsonb, OUT reason text)
    LANGUAGE plpgsql AS $function$
DECLARE
    one record;
    is_same boolean;
BEGIN
    FOR one IN
        WITH entry AS (
            SELECT l.place, l.relation, pg_catalog.to_regclass(pgaa.present_name(l.relation))::oid AS target, l.old_row, l.new_row, l.truncated
              FROM pgaa.logged_changes(logged) AS l WHERE l.relation IS NOT NULL
        ), image AS (
            SELECT e.place, e.relation, e.target, r.is_new, r.fields - pgaa.counters_in(e.target, e.old_row, e.new_row) AS fields
              FROM entry AS e
             CROSS JOIN LATERAL (VALUES (false, e.old_row), (true, coalesce(e.old_row, '{}') || e.new_row)
                                  UNION ALL
                                 SELECT false, t.fields FROM pg_catalog.jsonb_array_elements(e.truncated) AS t(fields)) AS r(is_new, fields)
             WHERE r.fields IS NOT NULL
        ), first_image AS (
            SELECT DISTINCT ON (i.relation, pgaa.identity_of(i.fields, i.target)) i.* FROM image AS i
             ORDER BY i.relation, pgaa.identity_of(i.fields, i.target), i.place, i.is_new
        )
        SELECT f.place, f.relation, f.target, f.fields, NULL::int8 AS row_count FROM first_image AS f WHERE NOT f.is_new
         UNION ALL
        -- A truncated table must have no other rows.
        SELECT 0, t.relation, t.target, NULL, (SELECT pg_catalog.count(*) FILTER (WHERE NOT i.is_new) - pg_catalog.count(*) FILTER (WHERE i.is_new)
                                                 FROM image AS i WHERE i.relation = t.relation AND i.place <= t.place)
          FROM (SELECT e.relation, e.target, pg_catalog.min(e.place) AS place FROM entry AS e WHERE e.truncated IS NOT NULL GROUP BY 1, 2) AS t
         ORDER BY place
    LOOP
        IF one.target IS NULL THEN
            RAISE EXCEPTION 'its table was dropped or changed';
        ELSIF one.row_count IS NULL THEN
            is_same := pgaa.has_row(one.target, pgaa.row_text(one.fields));
        ELSE
            EXECUTE pg_catalog.format('LOCK ONLY %s', one.target::regclass);
            EXECUTE pg_catalog.format('SELECT pg_catalog.count(*) = $1 FROM (SELECT FROM ONLY %s LIMIT $1 + 1) AS t', one.target::regclass)
               INTO is_same USING one.row_count;
        END IF;
        IF NOT is_same THEN
            SELECT one.relation, one.fields, 'a later home has changed or deleted the row' INTO relation, fields, reason;
            RETURN;
        END IF;
    END LOOP;
END
$function$;

-- Records the incident of a withdrawn commit, with all its changes. A person must decide it only if the commit may have been acknowledged,
-- because otherwise the client had to expect a rollback. It can't have been acknowledged if it waited for more copies than any later
-- election lacked servers: that election would have found a copy.
CREATE OR REPLACE FUNCTION pgaa.withdraw_commit(logged pgaa.undo_log, relation_name text, fields jsonb, reason text) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    withdrawn int8 := pgaa.late_commit_id(logged.term, logged.ticket);
    own pgaa.term := (SELECT t FROM pgaa.term AS t WHERE t.id = logged.term);
    name text := relation_name;
BEGIN
    INSERT INTO pgaa.withdrawn_change (incident, place, author, term, committed_at, relation, old_row, new_row, touched)
    SELECT withdrawn, s.place, own.node, own.number,
           coalesce((SELECT pg_catalog.pg_xact_commit_timestamp(u.xmin) FROM pgaa.undo_log AS u WHERE (u.term, u.ticket) = (logged.term, logged.ticket)),
                    pg_catalog.now()),
           pgaa.present_name(s.relation), s.old_row, s.new_row,
           pg_catalog.array_remove(ARRAY[pgaa.row_digest(s, coalesce(s.old_row, s.new_row)), pgaa.row_digest(s, coalesce(s.new_row, s.old_row))], NULL)
      FROM pgaa.saved_change AS s WHERE s.late_commit = withdrawn AND s.relation IS NOT NULL
        ON CONFLICT DO NOTHING;
    IF name IS NULL THEN
        SELECT w.relation, coalesce(w.old_row, w.new_row) INTO name, fields FROM pgaa.withdrawn_change AS w
         WHERE w.incident = withdrawn ORDER BY w.place DESC LIMIT 1;
    END IF;
    PERFORM pgaa.keep_late_row(withdrawn, 'withdrawn', pgaa.present_name(name), fields, NULL, reason);
    -- No node may get the outcome without its incident.
    WITH published AS (DELETE FROM pgaa.incident_outbox AS i WHERE i.id = withdrawn RETURNING i.*)
    INSERT INTO pgaa.incident SELECT p.* FROM published AS p ON CONFLICT DO NOTHING;
    DELETE FROM pgaa.incident_decision AS d WHERE d.id = withdrawn AND d.decision = 'repeated';
    INSERT INTO pgaa.incident_decision (id, decision)
    SELECT withdrawn, 'unanswered'
     WHERE NOT EXISTS (SELECT FROM pgaa.term AS t
                        WHERE t.home = own.home AND (t.era, t.number) > (own.era, own.number)
                          AND (t.missing IS NULL OR logged.copies <= greatest(t.missing, 1)))
        ON CONFLICT DO NOTHING;
END
$function$;

-- Replays a commit, or withdraws it and returns true. The lock timeout expires before a deadlock with an application is detected.
CREATE OR REPLACE FUNCTION pgaa.replay_commit(late pgaa.late_commit) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '400ms' AS $function$
DECLARE
    logged pgaa.undo_log := (SELECT u FROM pgaa.undo_log AS u WHERE (u.term, u.ticket) = (late.term, late.ticket));
    obstacle record := pgaa.find_dependent_change(late);
BEGIN
    -- This late commit is itself a replay by an earlier home. Its undo made the commits in it pending again, and some that it had withdrawn
    -- may have been kept since. Their incidents are closed.
    IF EXISTS (SELECT FROM pgaa.saved_change AS s WHERE s.late_commit = late.id AND s.relation = 'pgaa.late_outcome') THEN
        INSERT INTO pgaa.incident_decision (id, decision)
        SELECT i.id, 'repeated'
          FROM pgaa.saved_change AS s JOIN pgaa.incident AS i ON i.id = (s.new_row ->> 'late_commit')::int8
         WHERE s.late_commit = late.id AND s.relation = 'pgaa.late_outcome'
           AND NOT EXISTS (SELECT FROM pgaa.late_outcome AS o WHERE o.late_commit = i.id AND o.is_withdrawn)
            ON CONFLICT DO NOTHING;
        RETURN false;
    END IF;
    BEGIN
        IF obstacle.reason IS NULL THEN
            obstacle := pgaa.find_changed_row(logged);
        END IF;
        IF obstacle.reason IS NOT NULL THEN
            RAISE EXCEPTION '%', obstacle.reason;
        ELSIF logged.changes IS NULL AND EXISTS (SELECT FROM pgaa.saved_change AS s
                                                  WHERE s.late_commit = late.id AND (s.old_row IS NOT NULL OR s.new_row IS NULL)) THEN
            RAISE EXCEPTION 'it has changed too many rows to check them for later changes';
        END IF;
        PERFORM pgaa.write_saved_changes(late.id), pgaa.check_deferred(), pgaa.check_replayed_references(logged);
        RETURN false;
    EXCEPTION WHEN OTHERS OR assert_failure THEN
        IF pgaa.is_transient(SQLSTATE) THEN
            RAISE;
        END IF;
        PERFORM pgaa.withdraw_commit(logged, obstacle.relation, obstacle.fields, SQLERRM);
        RETURN true;
    END;
END
$function$;

-- Replays the first pending commits of a home, if this server is that home. Returns whether there were any. It locks applications' rows, so
-- it stops after a short time. The session must fire only the triggers that an apply worker does.
CREATE OR REPLACE FUNCTION pgaa.replay_late_commits(wanted int8) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    late pgaa.late_commit;
    has_replayed boolean := false;
BEGIN
    IF NOT pgaa.admit_replay(wanted) THEN
        RETURN false;
    END IF;
    FOR late IN SELECT (p.late).* FROM pgaa.pending_commits() AS p WHERE p.home = wanted ORDER BY p.era, p.number, (p.late).ticket LIMIT 1000 LOOP
        BEGIN
            INSERT INTO pgaa.late_outcome VALUES (late.id, pgaa.replay_commit(late));
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            EXIT;
        END;
        has_replayed := true;
        EXIT WHEN pg_catalog.clock_timestamp() > pg_catalog.statement_timestamp() + interval '250 ms';
    END LOOP;
    RETURN has_replayed;
END
$function$;
