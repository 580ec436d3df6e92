-- Gives each node a copy of users' logical slots, and advances and drops the copies. docs/design/feeds.md

-- The module replaces both bodies. A slot's label is its feed's ID. The label is a file, which PostgreSQL removes with the slot.
CREATE OR REPLACE FUNCTION pgaa.slot_label(slot text) RETURNS int8 LANGUAGE plpgsql STRICT AS 'BEGIN RETURN NULL; END';
CREATE OR REPLACE FUNCTION pgaa.label_slot(slot text, feed int8) RETURNS void LANGUAGE plpgsql STRICT AS 'BEGIN END';

-- A subscription creates such a slot while it copies a table.
CREATE OR REPLACE FUNCTION pgaa.is_copy_slot(slot text) RETURNS boolean LANGUAGE sql IMMUTABLE RETURN slot ~ '^pg_[0-9]+_sync_';

-- The users' persistent logical slots on this node. `feed` is NULL for one that belongs to no feed yet.
CREATE OR REPLACE FUNCTION pgaa.consumer_slots()
    RETURNS TABLE (name text, plugin text, pid int4, restart int8, confirmed int8, is_lost boolean, feed int8) LANGUAGE sql AS $function$
SELECT s.slot_name::text, s.plugin::text, s.active_pid, pgaa.lsn_number(s.restart_lsn), pgaa.lsn_number(s.confirmed_flush_lsn),
       s.wal_status IS NOT DISTINCT FROM 'lost', f.id
  FROM pg_catalog.pg_replication_slots AS s
  LEFT JOIN pgaa.feed AS f ON f.name = s.slot_name::text AND f.id = pgaa.slot_label(f.name)
 WHERE s.database = pg_catalog.current_database() AND s.slot_name !~ '^(pgl_.*_)?pgaa_' AND NOT s.temporary AND s.confirmed_flush_lsn IS NOT NULL
$function$;

-- The slots that exist only on this node, and lack the changes that it got by a resynchronisation.
CREATE OR REPLACE FUNCTION pgaa.stale_slots() RETURNS SETOF text LANGUAGE sql AS $function$
SELECT s.name FROM pgaa.stale_slot AS e JOIN pgaa.consumer_slots() AS s ON s.name = e.name
 WHERE s.feed IS NULL AND (e.emptied_at IS NULL OR pgaa.lsn_number(e.emptied_at) > s.confirmed)
$function$;

-- Can slots become feeds? Not while a member runs 0.6.0, which lacks the feeds' tables.
CREATE OR REPLACE FUNCTION pgaa.can_share_slots() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN pgaa.do_all_run_module(9) AND pgaa.own_digits() IS NOT NULL
       AND EXISTS (SELECT FROM pglogical.replication_set_table AS t WHERE t.set_reloid = 'pgaa.feed_term'::regclass);
END
$function$;

-- Marks the feeds whose slot a user has dropped here, and makes a feed of each new slot. An active slot is registered only by its own WAL
-- sender, which passes the slot's name as `own_slot`.
CREATE OR REPLACE FUNCTION pgaa.register_slots(own_slot text) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    own text := pgaa.own_digits();
    slot record;
    id int8;
BEGIN
    LOCK pgaa.feed_slot IN EXCLUSIVE MODE;
    WITH gone AS (DELETE FROM pgaa.feed_slot AS k
                   WHERE k.node <> own OR k.feed NOT IN (SELECT s.feed FROM pgaa.consumer_slots() AS s WHERE s.feed IS NOT NULL)
               RETURNING k.feed, k.node)
    UPDATE pgaa.feed AS f SET dropped_at = pg_catalog.now() FROM gone AS g WHERE f.id = g.feed AND g.node = own AND f.dropped_at IS NULL;
    FOR slot IN SELECT s.* FROM pgaa.consumer_slots() AS s
                 WHERE s.feed IS NULL AND (s.pid IS NULL OR s.name = own_slot) AND NOT s.is_lost AND s.plugin <> 'pglogical_output'
                   AND NOT pgaa.is_copy_slot(s.name) AND s.name NOT IN (SELECT pgaa.stale_slots()) LOOP
        id := pg_catalog.hashtextextended(pg_catalog.gen_random_uuid()::text, 0);
        INSERT INTO pgaa.feed VALUES (id, slot.name, slot.plugin);
        INSERT INTO pgaa.feed_term (feed, number, node, node_name, confirmed, is_confirmed, cut, recorded)
        VALUES (id, 0, own, pgaa.own_name(), slot.confirmed, true,
                pgaa.applied_before(slot.confirmed) || pg_catalog.jsonb_build_object(own, slot.confirmed), slot.confirmed);
        PERFORM pgaa.label_slot(slot.name, id);
    END LOOP;
    INSERT INTO pgaa.feed_slot SELECT s.feed, own, s.confirmed FROM pgaa.consumer_slots() AS s WHERE s.feed IS NOT NULL ON CONFLICT DO NOTHING;
END
$function$;

-- Returns this node's term if it serves the feed, and stores the slot's position `lsn` as confirmed by the consumer. That is skipped if a
-- copy has replaced the term's slot, because a copy's position says nothing about the consumer.
CREATE OR REPLACE FUNCTION pgaa.follow_slot(wanted int8, lsn int8) RETURNS pgaa.feed_term LANGUAGE plpgsql AS $function$
DECLARE
    term pgaa.feed_term := pgaa.latest_feed_term(wanted);
BEGIN
    IF term.node IS DISTINCT FROM pgaa.own_digits() THEN
        RETURN NULL;
    END IF;
    PERFORM pgaa.confirm_feed(term, lsn) FROM pgaa.feed_slot AS k WHERE k.feed = wanted AND k.start <= term.confirmed AND lsn > term.confirmed;
    RETURN pgaa.latest_feed_term(wanted);
END
$function$;

-- Terminates the slot's reader, and drops the slot on this node only. The agent copies it again unless its feed is dropped.
CREATE OR REPLACE FUNCTION pgaa.discard_slot(slot text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    LOCK pgaa.feed_slot IN EXCLUSIVE MODE;
    DELETE FROM pgaa.feed_slot AS k WHERE k.feed = pgaa.slot_label(slot);
    PERFORM pg_catalog.pg_terminate_backend(s.pid, 5000) FROM pgaa.consumer_slots() AS s WHERE s.name = slot;
    PERFORM pg_catalog.pg_drop_replication_slot(s.name) FROM pgaa.consumer_slots() AS s WHERE s.name = slot;
END
$function$;

-- Advances a copy to the last commit of this node that the consumer has confirmed. Causal order has delivered all earlier ones too.
CREATE OR REPLACE FUNCTION pgaa.advance_slot(slot text, wanted int8, lsn int8) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    target int8 := (pgaa.confirmed_feed_term(wanted)).cut ->> pgaa.own_digits();
    began_at timestamptz := pg_catalog.clock_timestamp();
BEGIN
    IF target > lsn AND EXISTS (SELECT FROM pgaa.feed_slot AS k WHERE k.feed = wanted AND k.advance_at <= began_at) THEN
        PERFORM pg_catalog.pg_replication_slot_advance(slot, '0/0'::pg_lsn + target);
        -- Each advance reads the WAL again from the start of the oldest open transaction.
        UPDATE pgaa.feed_slot AS k SET advance_at = began_at + greatest(interval '5 s', 10 * (pg_catalog.clock_timestamp() - began_at))
         WHERE k.feed = wanted;
    END IF;
EXCEPTION WHEN object_in_use THEN
    -- The consumer has just connected to this slot.
    RETURN;
END
$function$;

-- The agent calls the remaining functions, each in a transaction of its own. This one returns whether there is a feed.
CREATE OR REPLACE FUNCTION pgaa.tend_feeds() RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF NOT EXISTS (SELECT FROM pgaa.feed) AND NOT EXISTS (SELECT FROM pgaa.consumer_slots()) OR NOT pgaa.can_share_slots() THEN
        RETURN false;
    END IF;
    PERFORM pgaa.register_slots(NULL);
    PERFORM pgaa.discard_slot(s.name) FROM pgaa.consumer_slots() AS s JOIN pgaa.feed AS f ON f.id = s.feed WHERE f.dropped_at IS NOT NULL OR s.is_lost;
    PERFORM pgaa.follow_slot(s.feed, s.confirmed) FROM pgaa.consumer_slots() AS s WHERE s.feed IS NOT NULL AND s.pid IS NULL;
    DELETE FROM pgaa.feed_term AS t USING pgaa.feed AS f WHERE f.id = t.feed AND f.dropped_at IS NOT NULL;
    DELETE FROM pgaa.feed_step AS s USING pgaa.feed AS f WHERE f.id = s.feed AND f.dropped_at IS NOT NULL;
    DELETE FROM pgaa.feed_row AS r USING pgaa.feed AS f WHERE f.id = r.feed AND f.dropped_at IS NOT NULL;
    -- A node that was away learns from a dropped feed's row that it must drop its copy.
    DELETE FROM pgaa.feed AS f WHERE f.dropped_at < pg_catalog.now() - interval '30 days';
    PERFORM pgaa.expire_contested_rows();
    RETURN EXISTS (SELECT FROM pgaa.feed AS f WHERE f.dropped_at IS NULL);
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.advance_slots() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.advance_slot(s.name, s.feed, s.confirmed)
       FROM pgaa.consumer_slots() AS s WHERE s.pid IS NULL AND (pgaa.latest_feed_term(s.feed)).node <> pgaa.own_digits();
END
$function$;

-- Creates the missing copies of the feeds' slots. Creating a slot would wait for all open transactions, so this copies the agent's own slot
-- instead. Such a copy starts slightly in the past.
CREATE OR REPLACE FUNCTION pgaa.copy_slots() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    missing record;
BEGIN
    LOCK pgaa.feed_slot IN EXCLUSIVE MODE;
    FOR missing IN SELECT f.name, pg_catalog.min(f.plugin) AS plugin, pg_catalog.min(f.id) AS id FROM pgaa.feed AS f
                    WHERE f.dropped_at IS NULL AND f.id NOT IN (SELECT k.feed FROM pgaa.feed_slot AS k)
                      AND f.name NOT IN (SELECT s.slot_name::text FROM pg_catalog.pg_replication_slots AS s)
                      AND EXISTS (SELECT FROM pg_catalog.pg_replication_slots AS s WHERE s.slot_name = 'pgaa_deletes' AND s.confirmed_flush_lsn IS NOT NULL)
                    GROUP BY f.name HAVING pg_catalog.count(*) = 1 LOOP
        PERFORM pg_catalog.pg_copy_logical_replication_slot('pgaa_deletes', missing.name, false, missing.plugin);
        PERFORM pgaa.label_slot(missing.name, missing.id);
    END LOOP;
    IF FOUND THEN
        PERFORM pgaa.register_slots(NULL);
    END IF;
END
$function$;

-- The elements of StorageFacts' `consumers`.
CREATE OR REPLACE FUNCTION pgaa.consumer_facts() RETURNS SETOF json LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF NOT EXISTS (SELECT FROM pgaa.feed AS f WHERE f.dropped_at IS NULL) THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT pg_catalog.json_build_object(
               'slot', s.name, 'served_by', t.node_name, 'unread_ms', greatest((extract(epoch FROM pg_catalog.now() - t.read_at) * 1000)::int8, 0),
               'lag_bytes', greatest(w.lsn - greatest(p.lsn, s.confirmed), 0), 'retained_bytes', greatest(w.lsn - s.restart, 0),
               -- What the consumer hasn't confirmed, or what a new copy of the slot would release.
               'budgeted_bytes', greatest(w.lsn - s.confirmed, 0,
                   (SELECT pgaa.lsn_number(d.restart_lsn) - s.restart FROM pg_catalog.pg_replication_slots AS d WHERE d.slot_name = 'pgaa_deletes')),
               'can_continue_here', coalesce(s.confirmed <= p.lsn, false)
                   OR t.node = pgaa.own_digits() AND EXISTS (SELECT FROM pgaa.feed_slot AS k WHERE k.feed = s.feed AND k.start <= t.confirmed))
      FROM pgaa.consumer_slots() AS s, pgaa.latest_feed_term(s.feed) AS t,
           LATERAL (SELECT ((pgaa.confirmed_feed_term(s.feed)).cut ->> pgaa.own_digits())::int8) AS p(lsn),
           pgaa.lsn_number(pg_catalog.pg_current_wal_insert_lsn()) AS w(lsn)
     WHERE t.feed IS NOT NULL ORDER BY s.name;
END
$function$;
