-- Notes this node's position before it leaves its limits. The other nodes must know it before the statement that follows.
CREATE OR REPLACE FUNCTION pgaa.leave_limits(own pg_catalog.pg_sequence) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    reached pgaa.sequence_position := pgaa.own_position(own, pgaa.own_number(), false);
BEGIN
    PERFORM pgaa.note_position(reached);
    IF pg_catalog.current_setting('session_replication_role') <> 'replica' THEN
        PERFORM pgaa.send_positions(pg_catalog.jsonb_build_array(pgaa.position_json(reached)));
    END IF;
END
$function$;

-- Gives a sequence a range on this node. Without `next` it goes on where it is, because other sessions take values meanwhile. If `next`
-- lies behind the range, no value is given until the node has another one. No event trigger captures the statement.
CREATE OR REPLACE FUNCTION pgaa.enter_range(sequence oid, first int8, last int8, next int8) RETURNS void
    LANGUAGE plpgsql SET session_replication_role = replica SET pgaa.author = '' AS $function$
BEGIN
    EXECUTE pg_catalog.format('ALTER SEQUENCE %s MINVALUE %s MAXVALUE %s START WITH %s %s', sequence::regclass, first, last,
        (SELECT CASE WHEN s.seqstart BETWEEN first AND last THEN s.seqstart ELSE first END
           FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = sequence),
        CASE WHEN next IS NOT NULL THEN pg_catalog.format('RESTART WITH %s', least(next, last)) END);
    IF next > last THEN
        PERFORM pg_catalog.setval(sequence, last);
    END IF;
    PERFORM pgaa.note_position(pgaa.own_position(s, pgaa.own_number(), false)) FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = sequence;
END
$function$;

-- The value with which this node goes on in a range. `given` is the last one of its sequence.
CREATE OR REPLACE FUNCTION pgaa.next_in_range(own pg_catalog.pg_sequence, given int8, first int8, last int8, margin int8) RETURNS int8
    LANGUAGE plpgsql AS $function$
DECLARE
    is_inside boolean := given BETWEEN first AND last;
    highest int8;
BEGIN
    -- A member that gives values here under other limits goes on with that until it has the same change.
    SELECT pg_catalog.max(least(p.given, last) + CASE WHEN p.is_current AND p.given BETWEEN next_in_range.given + 1 AND last
                                                           AND p.node <> pgaa.own_number() AND p.node IN (SELECT pgaa.member_numbers())
                                                      THEN least((last - next_in_range.first) / 12, 1280000) ELSE 0 END)
      INTO highest
      FROM pgaa.sequence_position AS p
     WHERE p.sequence = own.seqrelid AND p.first <= last AND p.given >= next_in_range.first
       AND NOT (is_inside AND p.node = pgaa.own_number());
    highest := greatest(highest, pgaa.highest_value(own.seqrelid, first, last) + margin);
    RETURN CASE WHEN highest > given OR NOT is_inside AND highest IS NOT NULL THEN highest + own.seqincrement
                WHEN NOT is_inside THEN first END;
END
$function$;

-- Gives a sequence the values of this node alone: a range of them. The node with the ordinal `base` has the one with the
-- value `start` in it, or with START where that is not given. INCREMENT stays, because frameworks compare it with their
-- mapping, and migrations expect 1, 2, 3; steps of 128 and more are those of earlier versions of the agent. Sequences that
-- count down, or have limits of their own, are left alone. Calls with `used` can still be in the WAL of an upgraded node.
CREATE OR REPLACE FUNCTION pgaa.range_sequence(sequence oid, base int4, used boolean, start int8 DEFAULT NULL) RETURNS void
    LANGUAGE plpgsql AS $function$
#variable_conflict use_variable
DECLARE
    made record;
    own pg_catalog.pg_sequence;
    first int8;
    last int8;
    given int8;
    next int8;
BEGIN
    IF pgaa.shares_sequences() THEN
        RETURN;
    END IF;
    SELECT s AS own, w.width, coalesce(h.place, (l.ordinal - base + (f.start - 1) / w.width) & 127) AS place,
           CASE WHEN h.place IS NULL THEN r.taken END AS taken, s.seqincrement >= 128 AND r.sequence IS NULL AS stepped,
           pg_catalog.age(a.xmin) <= 0 AS new, f.start, h.place IS NOT NULL AS is_held,
           r.sequence IS NOT NULL AND NOT pgaa.is_range(s.seqmin, s.seqmax) AS is_lifted
      INTO made
      FROM pg_catalog.pg_sequence AS s
      JOIN pg_catalog.pg_class AS c ON c.oid = s.seqrelid
      JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
      JOIN pg_catalog.pg_attribute AS a ON a.attrelid = s.seqrelid AND a.attnum = 1
     CROSS JOIN LATERAL (SELECT least(pgaa.width_of(s.seqrelid),
                                      -- The application may store the values in an integer.
                                      CASE WHEN start < 1000000000 AND NOT pgaa.is_range(s.seqmin, s.seqmax) AND NOT pgaa.lacks_module()
                                                AND NOT EXISTS (SELECT FROM pgaa.fed_columns(s.seqrelid)) THEN 16777216 END)
                         OFFSET 0) AS w(width)
     CROSS JOIN pgaa.local AS l
      -- It may be older than the sequence, whose number another one had.
      LEFT JOIN pgaa.sequence_range AS r
             ON r.sequence = s.seqrelid AND (pg_catalog.age(a.xmin) > 0 OR pg_catalog.age(r.xmin) <= 0)
     CROSS JOIN LATERAL (SELECT coalesce(start, r.start,
                                         CASE WHEN pg_catalog.age(a.xmin) <= 0 AND s.seqmin = 1 THEN s.seqstart ELSE 1 END)) AS f(start)
      -- The range that this node has had until a statement lifted the limits, or the spare one that it had before it was copied.
      LEFT JOIN LATERAL (SELECT (p.low - 1) / w.width FROM pgaa.sequence_position AS p
                          WHERE p.sequence = s.seqrelid AND p.is_current AND p.node = (SELECT pgaa.own_number())
                            AND (start IS NULL OR (p.low - 1) / w.width = ANY (r.taken))
                            AND p.high::numeric - p.low = w.width - 2
                         -- If the planner of early minor versions of 17 pulls this subquery up, it fails with "wrong varnullingrels".
                         OFFSET 0) AS h(place) ON true
     WHERE s.seqrelid = sequence AND c.relpersistence <> 't' AND NOT s.seqcycle AND f.start <= 128 * w.width
       AND n.nspname <> ALL (l.excluded_schemas::name[])
       AND s.seqincrement > 0 AND (s.seqincrement <= 1024 OR r.sequence IS NOT NULL)
       AND (pgaa.is_range(s.seqmin, s.seqmax)
            -- A new one has such limits by LIKE, or from the dump of a mesh. MAXVALUE 255 may be its own.
            AND (r.sequence IS NOT NULL OR pg_catalog.age(a.xmin) > 0 OR s.seqmax - s.seqmin > 254)
            OR (s.seqmin = 1 OR r.sequence IS NOT NULL) AND s.seqmax >= w.width * 127 - 1)
       AND l.ordinal IS NOT NULL AND base IS NOT NULL;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    own := made.own;
    first := made.place * made.width + 1;
    last := first + made.width - 2;
    INSERT INTO pgaa.sequence_range (sequence, base, start) VALUES (sequence, base, made.start)
        ON CONFLICT ON CONSTRAINT sequence_range_pkey DO UPDATE SET base = excluded.base, start = excluded.start;
    IF made.new AND NOT made.is_held THEN
        -- This transaction has created it, and nobody else sees it. ALTER SEQUENCE would fire all event triggers again.
        UPDATE pg_catalog.pg_sequence AS s
           SET seqmin = first, seqmax = last, seqincrement = CASE WHEN made.stepped THEN 1 ELSE s.seqincrement END,
               seqstart = CASE WHEN s.seqstart NOT BETWEEN first AND last OR made.stepped THEN first ELSE s.seqstart END
         WHERE s.seqrelid = sequence;
        IF coalesce(pg_catalog.pg_sequence_last_value(sequence), own.seqstart) NOT BETWEEN first AND last THEN
            PERFORM pg_catalog.setval(sequence, first, false);
        END IF;
        RETURN;
    END IF;
    -- Other nodes give the values of a stepped sequence anywhere, and a moment longer.
    given := pgaa.given_value(sequence);
    next := pgaa.next_in_range(own, given, first, last, CASE WHEN made.stepped THEN 1280000 ELSE 0 END);
    -- A join comes here twice for each sequence, the second time while the schema is frozen.
    IF start IS NOT NULL AND (own.seqmin, own.seqmax) = (first, last) AND NOT made.stepped AND (made.place = ANY (made.taken)) IS NOT TRUE
       AND coalesce(next, given + 1) = given + 1
       AND EXISTS (SELECT FROM pgaa.sequence_position AS p
                    WHERE (p.sequence, p.node, p.low, p.high) = (sequence, (SELECT pgaa.own_number()), first, last) AND p.is_current) THEN
        RETURN;
    END IF;
    IF NOT (made.is_held OR made.is_lifted) THEN
        PERFORM pgaa.leave_limits(own);
    END IF;
    PERFORM pgaa.enter_range(sequence, first, last, CASE WHEN made.place = ANY (made.taken) THEN last + 1 ELSE next END);
    IF made.stepped THEN
        UPDATE pg_catalog.pg_sequence AS s SET seqincrement = 1, seqstart = first WHERE s.seqrelid = sequence;
    END IF;
END
$function$;
