-- The functions that a consumer's WAL sender calls through a second session (agent/module/src/session/feeds/). docs/design/feeds.md

-- The module replaces this body. Returns the end LSN of this session's last commit.
CREATE OR REPLACE FUNCTION pgaa.last_commit_end() RETURNS pg_lsn LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

CREATE OR REPLACE FUNCTION pgaa.own_name() RETURNS text LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT s.name FROM pgaa.server AS s JOIN pgaa.local AS l ON l.node = s.node);
END
$function$;

-- A subscription compares its position with those of the slots that copy its tables, and nothing links these slots to its own. So
-- all slots of one role and publication have the same term on a node.
CREATE OR REPLACE FUNCTION pgaa.group_term(wanted int8) RETURNS int4 LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT coalesce(pg_catalog.max(t.number), 0) FROM pgaa.feed_term AS t WHERE t.consumer_group = wanted AND t.node = pgaa.own_digits());
END
$function$;

-- The module calls it when a slot is created, and when SQL reads or advances it.
CREATE OR REPLACE FUNCTION pgaa.check_consumer_slot(slot text, is_new boolean, is_stream boolean) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    term pgaa.feed_term := pgaa.latest_feed_term(pgaa.slot_label(slot));
BEGIN
    IF is_new AND EXISTS (SELECT FROM pgaa.feed AS f
                           WHERE f.name = slot AND f.dropped_at IS NULL AND f.id NOT IN (SELECT k.feed FROM pgaa.feed_slot AS k)) THEN
        -- Tools take duplicate_object for success.
        RAISE EXCEPTION 'replication slot "%" exists on other nodes, but this node has no copy of it yet', slot
            USING ERRCODE = 'cannot_connect_now', HINT = 'Try again in a few seconds. For a new consumer, choose another name.';
    ELSIF NOT is_new AND slot IN (SELECT pgaa.stale_slots()) THEN
        RAISE EXCEPTION 'replication slot "%" is from before this node was resynchronised', slot
            USING ERRCODE = 'object_not_in_prerequisite_state', DETAIL = 'It lacks changes that the node got with its new copy.',
                  HINT = 'Drop the slot, and set the consumer up again with a new initial copy.';
    ELSIF is_new OR is_stream OR term.feed IS NULL THEN
        RETURN;
    ELSIF term.node <> pgaa.own_digits() AND term.node_name IS DISTINCT FROM pgaa.own_name() THEN
        RAISE EXCEPTION 'replication slot "%" is read on the node %', slot, term.node_name
            USING ERRCODE = 'object_not_in_prerequisite_state', DETAIL = 'To continue on another node, a consumer must stream.',
                  HINT = 'Connect to that node by its own address, or use the replication protocol.';
    ELSIF term.node <> pgaa.own_digits() OR EXISTS (SELECT FROM pgaa.feed_slot AS k WHERE k.feed = term.feed AND k.start > term.confirmed) THEN
        PERFORM pgaa.refuse_late_slot(slot);
    END IF;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.refuse_late_slot(slot text) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    RAISE EXCEPTION 'replication slot "%" lacks changes on this node that its consumer needs', slot
        USING ERRCODE = 'cannot_connect_now',
              DETAIL = 'This node has joined or was resynchronised after those changes, or it has discarded them to protect its disk.',
              HINT = 'Let the consumer catch up on another node. If none accepts it, drop the slot, and set it up again with a new initial copy.';
END
$function$;

-- Starts a term on this node. It continues the term `former` from that term's position `lsn`.
CREATE OR REPLACE FUNCTION pgaa.start_feed_term(slot text, former pgaa.feed_term, lsn int8, consumer_group int8) RETURNS pgaa.feed_term
    LANGUAGE plpgsql AS $function$
#variable_conflict use_variable
DECLARE
    own text := pgaa.own_digits();
    cut jsonb := pgaa.cut_at(former, lsn);
    start int8 := cut ->> own;
    number int4 := greatest((pgaa.latest_feed_term(former.feed)).number + 1, pgaa.group_term(consumer_group));
    term pgaa.feed_term;
BEGIN
    IF start IS NULL OR EXISTS (SELECT FROM pgaa.consumer_slots() AS s WHERE s.name = slot AND s.confirmed > start) THEN
        PERFORM pgaa.refuse_late_slot(slot);
    ELSIF number > 32767 THEN
        RAISE EXCEPTION 'replication slot "%" has changed its node too often', slot
            USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Drop the slot, and set the consumer up again with a new initial copy.';
    END IF;
    INSERT INTO pgaa.feed_term AS t (feed, number, node, node_name, continues, confirmed, is_confirmed, cut, recorded)
    VALUES (former.feed, number, own, pgaa.own_name(), pgaa.feed_position(former.number, lsn), start, false, cut, start) RETURNING t.* INTO term;
    PERFORM pgaa.queue_feed_rows(term, former, lsn);
    RETURN term;
END
$function$;

-- Prepares a stream from the consumer's position. Returns NULL for a slot that needs nothing, and otherwise lines of numbers:
--
-- 1. the term; unless the slot only copies a table, also the feed, the stream's ID, the LSN to start at, the recorded one, and whether
--    the start is confirmed;
-- 2. each origin, and the position up to which the consumer has its transactions;
-- 3. the time of each late commit that this node has undone, and that of its undo;
-- 4. the lines of pgaa.doubtful_keys().
CREATE OR REPLACE FUNCTION pgaa.open_feed(slot text, requested int8, consumer_group int8) RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
#variable_conflict use_variable
DECLARE
    here record;
    own pgaa.feed_term;
    former pgaa.feed_term;
    confirmed int8;
    resumed int8;
    lsn int8;
BEGIN
    IF pgaa.is_copy_slot(slot) OR NOT pgaa.can_share_slots() AND pgaa.slot_label(slot) IS NULL OR pgaa.own_digits() IS NULL THEN
        RETURN CASE WHEN pgaa.is_copy_slot(slot) THEN nullif(pgaa.group_term(consumer_group), 0) END;
    END IF;
    PERFORM pgaa.register_slots(slot);
    SELECT s.* INTO here FROM pgaa.consumer_slots() AS s WHERE s.name = slot AND s.feed IS NOT NULL;
    IF NOT FOUND THEN
        RETURN NULL;
    ELSIF EXISTS (SELECT FROM pgaa.feed AS f WHERE f.id = here.feed AND f.dropped_at IS NOT NULL) THEN
        RAISE EXCEPTION 'replication slot "%" was dropped on another node', slot
            USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Set the consumer up again with a new slot and a new initial copy.';
    ELSIF EXISTS (SELECT FROM pgaa.feed AS f WHERE f.name = slot AND f.id <> here.feed AND f.dropped_at IS NULL) THEN
        RAISE EXCEPTION 'two nodes have different replication slots named "%"', slot
            USING ERRCODE = 'cannot_connect_now', DETAIL = 'A consumer that reads the wrong one would skip changes.',
                  HINT = 'Drop the slot on the node that its consumer has not read last. A second consumer needs another name.';
    END IF;
    own := pgaa.follow_slot(here.feed, here.confirmed);
    former := pgaa.confirmed_feed_term(here.feed);
    confirmed := pgaa.feed_position(former.number, former.confirmed);
    -- Some consumers take their position from pg_replication_slots.
    resumed := greatest(nullif(requested, here.confirmed), confirmed);
    former := pgaa.latest_feed_term(here.feed, (resumed >> 48)::int4);
    lsn := resumed - pgaa.feed_position(former.number, 0);
    IF former.feed IS NULL OR lsn > former.recorded AND former.node <> pgaa.own_digits() THEN
        RAISE EXCEPTION 'the position requested for replication slot "%" is unknown on this node', slot
            USING ERRCODE = 'cannot_connect_now', DETAIL = 'The consumer has read changes that have not arrived here, or it belongs to another slot.',
                  HINT = 'Try again when this node has caught up. If the error stays, drop the slot, and set the consumer up again with a new initial copy.';
    END IF;
    IF own.number >= pgaa.group_term(consumer_group) AND (own.number = former.number OR own.continues = resumed) THEN
        lsn := greatest(own.confirmed, CASE WHEN own.number = former.number THEN lsn END);
        PERFORM pgaa.refuse_late_slot(slot) WHERE here.confirmed > lsn;
    ELSE
        own := pgaa.start_feed_term(slot, former, lsn, consumer_group);
        lsn := own.confirmed;
    END IF;
    UPDATE pgaa.feed_term AS t SET consumer_group = consumer_group
     WHERE (t.feed, t.number, t.node) = (own.feed, own.number, own.node);
    UPDATE pgaa.feed_slot AS k SET has_served = true WHERE k.feed = own.feed AND NOT k.has_served;
    RETURN pg_catalog.concat_ws(pg_catalog.chr(10),
        pg_catalog.concat_ws(' ', own.number, own.feed, pgaa.stream_id(own), lsn, own.recorded, (resumed = confirmed)::int4),
        (SELECT coalesce(pg_catalog.string_agg(a.origin || ' ' || (own.cut ->> a.author), ' '), '') FROM pgaa.author_origins() AS a),
        (SELECT coalesce(pg_catalog.string_agg(u.committed_us || ' ' || u.undone_us, ' '), '') FROM pgaa.undone_commit AS u),
        (SELECT pg_catalog.string_agg(k.line, pg_catalog.chr(10)) FROM pgaa.doubtful_keys(own, lsn) AS k(line)));
END
$function$;

-- Stores the consumer's confirmed position, and records the commits of the next part of the WAL as a step. Returns the LSN at which that
-- step ends, and whether more WAL follows.
CREATE OR REPLACE FUNCTION pgaa.record_feed(wanted int8, wanted_number int4, confirmed_lsn int8) RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    term pgaa.feed_term := pgaa.latest_feed_term(wanted);
    upto int8 := pgaa.lsn_number(pgaa.flush_wal());
    step pgaa.feed_step;
BEGIN
    IF (term.number, term.node) IS DISTINCT FROM (wanted_number, pgaa.own_digits()) THEN
        RAISE EXCEPTION 'the replication slot was dropped, or is now read on another node'
            USING ERRCODE = 'cannot_connect_now', HINT = 'Reconnect. If this repeats, give each consumer its own slot.';
    ELSIF pgaa.group_term(term.consumer_group) > term.number THEN
        RAISE EXCEPTION 'the consumer must reconnect, because another slot of its role and publications has moved to this node'
            USING ERRCODE = 'cannot_connect_now';
    END IF;
    PERFORM pgaa.confirm_feed(term, confirmed_lsn);
    step := pgaa.read_step(greatest(term.recorded, confirmed_lsn), upto);
    INSERT INTO pgaa.feed_step SELECT term.feed, term.number, term.node, step.recorded, step.authors, step.ends, step.origins, step.author_ends
     WHERE step.ends <> '{}';
    -- A consumer that fails and reconnects again and again doesn't count as reading.
    UPDATE pgaa.feed_term AS t
       SET recorded = step.recorded, read_at = CASE WHEN a.backend_start < pg_catalog.now() - interval '3 s' THEN pg_catalog.now() ELSE t.read_at END
      FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()) AS a
     WHERE (t.feed, t.number, t.node) = (term.feed, term.number, term.node);
    PERFORM pgaa.share_contested_rows(term);
    RETURN step.recorded || ' ' || (step.recorded < upto)::int4;
END
$function$;

-- Waits until enough nodes have received this session's last commit, but for a second at most. Returns whether they have.
CREATE OR REPLACE FUNCTION pgaa.await_feed_copies() RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    target pg_lsn := pgaa.last_commit_end();
BEGIN
    WHILE (SELECT l.feed_copies FROM pgaa.local AS l) > (
              SELECT pg_catalog.count(*) FROM pg_catalog.pg_stat_get_wal_senders() AS w
                JOIN pg_catalog.pg_get_replication_slots() AS s ON s.active_pid = w.pid
               WHERE s.slot_name ~ '^pgl_.*_pgaa_' AND w.write_lsn >= target) LOOP
        IF pg_catalog.clock_timestamp() > pg_catalog.now() + interval '1 s' THEN
            RETURN false;
        END IF;
        PERFORM pg_catalog.pg_sleep(0.01);
    END LOOP;
    RETURN true;
END
$function$;
