-- How far each node has gone in each sequence. docs/design/sequences.md
--
-- Positions travel as a JSON array of [name, node, low, high, first, given]. A node is the number in its pglogical name;
-- -1 stands for values that were declared used, and -2 for earlier runs of any node.

-- This node and those that it subscribes to.
CREATE OR REPLACE FUNCTION pgaa.member_numbers() RETURNS SETOF int8 LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN QUERY SELECT ('x' || n.digits)::bit(32)::int8 FROM pgaa.stream_nodes() AS n UNION SELECT pgaa.own_number();
END
$function$;

-- 0 before it is in a mesh.
CREATE OR REPLACE FUNCTION pgaa.own_number() RETURNS int8 LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN coalesce((SELECT ('x' || n.digits)::bit(32)::int8 FROM pgaa.stream_nodes() AS n WHERE n.origin = 0), 0);
END
$function$;

-- Within a range a position never goes back, because others decide by it what is free. Without ranges it is the latest one.
CREATE OR REPLACE FUNCTION pgaa.note_position(noted pgaa.sequence_position) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    -- Each node sends all its positions whenever a stream starts, and most are known.
    IF EXISTS (SELECT FROM pgaa.sequence_position AS p
                WHERE (p.sequence, p.node, p.low, p.high, p.given) = (noted.sequence, noted.node, noted.low, noted.high, noted.given)
                  AND p.is_current AND (noted.first IS NULL OR p.first <= noted.first)) THEN
        RETURN;
    END IF;
    -- A node that is without a range again starts far from where it stopped. The values between stay free.
    IF NOT pgaa.is_range(noted.low, noted.high) AND noted.node >= 0 THEN
        WITH earlier AS (
            DELETE FROM pgaa.sequence_position AS p
             WHERE (p.sequence, p.node, p.low, p.high) = (noted.sequence, noted.node, noted.low, noted.high) AND NOT p.is_current
            RETURNING p.first, p.given)
        INSERT INTO pgaa.sequence_position
        SELECT noted.sequence, -2, e.first, e.given, e.first, e.given, false FROM earlier AS e WHERE e.first IS NOT NULL
            ON CONFLICT DO NOTHING;
    END IF;
    UPDATE pgaa.sequence_position AS p SET is_current = false
     WHERE p.sequence = noted.sequence AND p.node = noted.node AND p.is_current AND (p.low, p.high) <> (noted.low, noted.high);
    INSERT INTO pgaa.sequence_position AS p SELECT noted.*
        ON CONFLICT ON CONSTRAINT sequence_position_pkey DO UPDATE
       SET is_current = true,
           first = least(p.first, excluded.first, CASE WHEN p.first IS NULL AND p.given < excluded.first THEN p.given + 1 END),
           given = CASE WHEN pgaa.is_range(p.low, p.high) THEN greatest(p.given, excluded.given) ELSE excluded.given END;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.note_positions(positions jsonb) RETURNS void
    LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $function$
BEGIN
    PERFORM pgaa.note_position(ROW(s.seqrelid, (e.one ->> 1)::int8, (e.one ->> 2)::int8, (e.one ->> 3)::int8, (e.one ->> 4)::int8,
                                   (e.one ->> 5)::int8, true))
       FROM pg_catalog.jsonb_array_elements(positions) AS e(one)
      -- The planner expects 100 elements, and would read all sequences for a join.
      CROSS JOIN LATERAL (SELECT s.seqrelid FROM pg_catalog.pg_sequence AS s
                           WHERE s.seqrelid = pg_catalog.to_regclass(e.one ->> 0) OFFSET 0) AS s;
END
$function$;

-- Writes positions into the WAL, where the senders find them (agent/module/src/sender/sequences.rs).
CREATE OR REPLACE FUNCTION pgaa.send_positions(positions jsonb) RETURNS void LANGUAGE plpgsql STRICT AS $function$
DECLARE
    sent tid;
BEGIN
    PERFORM pgaa.remember('sends_positions', 'on');
    INSERT INTO pgaa.stream_sequence AS s VALUES (send_positions.positions::text) RETURNING s.ctid INTO sent;
    DELETE FROM pgaa.stream_sequence AS s WHERE s.ctid = sent;
    PERFORM pgaa.remember('sends_positions', '');
END
$function$;

-- A relay passes them on with their transaction.
CREATE OR REPLACE FUNCTION pgaa.receive_positions() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF pgaa.remembered('sends_positions') = 'on' THEN
        RETURN NEW;
    END IF;
    PERFORM pgaa.note_positions(NEW.positions::jsonb), pgaa.send_positions(NEW.positions::jsonb);
    RETURN NULL;
END
$function$;

-- A sequence's last_value, log_cnt and is_called; NULL if it was dropped meanwhile. It keeps no lock: there may be thousands of
-- sequences. The module replaces this body, because it would plan a query for each sequence.
CREATE OR REPLACE FUNCTION pgaa.sequence_state(sequence oid) RETURNS int8[] LANGUAGE plpgsql STRICT AS $function$
DECLARE
    state int8[];
BEGIN
    EXECUTE pg_catalog.format('SELECT ARRAY[s.last_value, s.log_cnt, CASE WHEN s.is_called THEN 1 ELSE 0 END] FROM %s AS s', sequence::regclass) INTO state;
    RAISE EXCEPTION 'unlocked' USING ERRCODE = 'PGAA1';
EXCEPTION WHEN undefined_table OR invalid_schema_name OR syntax_error OR SQLSTATE 'PGAA1' THEN
    RETURN state;
END
$function$;

-- This node's position; NULL if the sequence was dropped meanwhile. With `ahead` it includes the values that nextval() may still give
-- without a WAL record.
CREATE OR REPLACE FUNCTION pgaa.own_position(own pg_catalog.pg_sequence, node int8, ahead boolean) RETURNS pgaa.sequence_position
    LANGUAGE plpgsql AS $function$
DECLARE
    state int8[] := pgaa.sequence_state(own.seqrelid);
    is_called boolean := state[3] = 1;
    given numeric := state[1] + own.seqincrement::numeric * CASE WHEN NOT is_called THEN -1 WHEN ahead THEN state[2] ELSE 0 END;
BEGIN
    IF state IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN ROW(own.seqrelid, node, own.seqmin, own.seqmax, CASE WHEN is_called THEN state[1] END,
               greatest(least(given, 9223372036854775807), -9223372036854775807)::int8, true);
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.position_json(one pgaa.sequence_position) RETURNS jsonb LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN pg_catalog.jsonb_build_array(one.sequence::regclass::text, one.node, one.low, one.high, one.first, one.given);
END
$function$;

-- The sequences of users.
CREATE OR REPLACE FUNCTION pgaa.user_sequences() RETURNS SETOF pg_catalog.pg_sequence LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN QUERY
    SELECT s.*
      FROM pg_catalog.pg_sequence AS s
      JOIN pg_catalog.pg_class AS c ON c.oid = s.seqrelid
      JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
      JOIN pgaa.local AS l ON n.nspname <> ALL (l.excluded_schemas::name[] || '{pgaa, pglogical, repack}'::name[])
     WHERE c.relpersistence <> 't';
END
$function$;

-- This node's positions in all of them.
CREATE OR REPLACE FUNCTION pgaa.own_positions(node int8) RETURNS jsonb LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
SELECT pg_catalog.jsonb_agg(pgaa.position_json(p))
  FROM pgaa.user_sequences() AS s, pgaa.own_position(s, node, true) AS p WHERE p.sequence IS NOT NULL
$function$;

-- The highest value between two that some node has given, or that was loaded.
CREATE OR REPLACE FUNCTION pgaa.highest_used(sequence oid, low int8, high int8) RETURNS int8 LANGUAGE plpgsql AS $function$
BEGIN
    RETURN greatest(pgaa.highest_value(sequence, low, high), (
        SELECT pg_catalog.max(least(p.given, highest_used.high)) FROM pgaa.sequence_position AS p
         WHERE p.sequence = highest_used.sequence AND p.first <= highest_used.high AND p.given >= highest_used.low));
END
$function$;

-- The members that have the range of a member with a lower number.
CREATE OR REPLACE FUNCTION pgaa.overlapping_ranges() RETURNS TABLE (sequence oid, nodes int8[])
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT h.sequence, (pg_catalog.array_agg(h.node ORDER BY h.node))[2:]
  FROM (SELECT p.sequence, p.node, p.low, p.high FROM pgaa.sequence_position AS p
         WHERE p.is_current AND p.given < p.high AND p.node IN (
               -- The subscription to a member's former database stays, disabled, and the new one has its range.
               SELECT ('x' || n.digits)::bit(32)::int8 FROM pgaa.stream_nodes() AS n JOIN pglogical.subscription AS s ON s.sub_name = n.subscription
                WHERE s.sub_enabled OR s.sub_name IN (SELECT r.subscription FROM pgaa.stream_route AS r WHERE r.relay IS NOT NULL))
         UNION ALL
        SELECT s.seqrelid, (SELECT pgaa.own_number()), s.seqmin, s.seqmax FROM pgaa.user_sequences() AS s) AS h
  JOIN pg_catalog.pg_sequence AS q ON q.seqrelid = h.sequence
 WHERE pgaa.is_range(h.low, h.high) AND NOT pgaa.shares_sequences()
   -- A sequence with MAXVALUE 255 may be a plain one.
   AND (h.high - h.low > 254 OR EXISTS (SELECT FROM pgaa.sequence_range AS r WHERE r.sequence = h.sequence))
   AND NOT q.seqcycle AND q.seqincrement BETWEEN 1 AND 1024
 GROUP BY h.sequence, h.low, h.high
HAVING pg_catalog.count(*) > 1
$function$;

-- The sequences that could have blocks or ranges, and have neither: they are older than the mesh, or it has had one writer.
CREATE OR REPLACE FUNCTION pgaa.undivided_sequences() RETURNS SETOF oid LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT s.seqrelid FROM pgaa.user_sequences() AS s
 WHERE NOT pgaa.shares_sequences()
   AND CASE WHEN s.seqrelid::int8 IN (SELECT h.sequence FROM pgaa.shared_sequence AS h) THEN false
            WHEN (SELECT pgaa.takes_blocks()) THEN pgaa.is_shareable(s)
            WHEN s.seqmin = 1 AND s.seqincrement BETWEEN 1 AND 127 AND NOT s.seqcycle AND NOT pgaa.is_range(s.seqmin, s.seqmax)
            THEN s.seqmax >= pgaa.width_of(s.seqrelid) * 127 - 1 END
   AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS d JOIN pg_catalog.pg_extension AS e ON e.oid = d.refobjid
                    WHERE d.classid = 'pg_catalog.pg_class'::regclass AND d.objid = s.seqrelid AND d.deptype = 'e'
                      AND (e.extconfig && pgaa.configuration_tables()) IS NOT TRUE)
   AND (SELECT c.relpersistence FROM pg_catalog.pg_class AS c WHERE c.oid = s.seqrelid) = 'p'
$function$;

-- The agent calls it from time to time. A sender that starts has missed earlier WAL, so it gets all positions. `senders`
-- identifies the running ones. `ending` has the sequences of which this node has used seven eighths.
CREATE OR REPLACE FUNCTION pgaa.check_sequences(INOUT senders text, OUT ending text[], OUT overlapping text[])
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    running text := (SELECT greatest(pg_catalog.max(r.backend_start), pg_catalog.pg_postmaster_start_time())::text
                       FROM pg_catalog.pg_stat_replication AS r);
BEGIN
    DELETE FROM pgaa.sequence_position AS p WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = p.sequence);
    PERFORM pgaa.forget_dropped_sequences();
    IF running <> senders THEN
        -- The founder of a restored mesh has ranges without their rows. Joining nodes derive the same base.
        INSERT INTO pgaa.sequence_range (sequence, base, start)
        SELECT s.seqrelid, l.ordinal - (s.seqmin / (s.seqmax - s.seqmin + 2))::int4, 1 FROM pgaa.user_sequences() AS s, pgaa.local AS l
         WHERE CASE WHEN pgaa.is_range(s.seqmin, s.seqmax) THEN s.seqmax - s.seqmin > 254 END AND NOT s.seqcycle AND s.seqincrement > 0
           AND l.ordinal IS NOT NULL
            ON CONFLICT DO NOTHING;
        PERFORM pgaa.send_positions(pgaa.own_positions(pgaa.own_number()));
        senders := running;
    END IF;
    ending := ARRAY(SELECT s.seqrelid::regclass::text
                      FROM pgaa.user_sequences() AS s JOIN pgaa.sequence_range AS r ON r.sequence = s.seqrelid
                     WHERE CASE WHEN pgaa.is_range(s.seqmin, s.seqmax) AND NOT pgaa.shares_sequences()
                                THEN (pgaa.own_position(s, 0, false)).given > s.seqmax - (s.seqmax - s.seqmin) / 8 END);
    overlapping := ARRAY(SELECT o.sequence::regclass::text FROM pgaa.overlapping_ranges() AS o
                          WHERE o.sequence::regclass::text <> ALL (ending)
                          UNION
                         SELECT p.sequence::regclass::text FROM pgaa.sequence_position AS p
                          WHERE p.sequence IN (SELECT pgaa.undivided_sequences()) AND p.is_current AND p.first IS NOT NULL
                            AND p.node IN (SELECT pgaa.member_numbers() EXCEPT SELECT pgaa.own_number())
                            AND (pgaa.own_position((SELECT s FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = p.sequence), 0, false)).first IS NOT NULL
                          ORDER BY 1);
END
$function$;
