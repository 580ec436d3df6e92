-- Migration 10: each node has values of its own of every sequence. Runs once, in a transaction.

-- `source`: the ordinal of the node that this one was copied from.
ALTER TABLE pgaa.local ADD COLUMN ordinal int4, ADD COLUMN source int4,
    ADD COLUMN excluded_schemas text[] NOT NULL DEFAULT '{}';

-- Where the ranges of a sequence are: which node by its ordinal has the one with `start` in it (`base`), and which others
-- nodes have taken when theirs came to an end. The same on all nodes.
CREATE TABLE pgaa.sequence_range (
    sequence oid PRIMARY KEY,
    base int4 NOT NULL,
    start int8 NOT NULL,
    taken int4[] NOT NULL DEFAULT '{}'
);

-- The highest value between two that is in a column which the sequence feeds. It reads columns of
-- PostgreSQL's own types alone, and no temporary table: the planner would run the functions of its indexes as superuser.
CREATE FUNCTION pgaa.highest_value(sequence oid, low int8, high int8) RETURNS int8
    LANGUAGE plpgsql AS $function$
DECLARE
    fed record;
    found int8;
    highest int8;
BEGIN
    FOR fed IN
        SELECT DISTINCT n.nspname, c.relname, a.attname
          FROM pg_catalog.pg_depend AS p
          LEFT JOIN pg_catalog.pg_attrdef AS d
            ON p.classid = 'pg_catalog.pg_attrdef'::pg_catalog.regclass AND d.oid = p.objid
          JOIN pg_catalog.pg_attribute AS a
            ON a.attrelid = coalesce(d.adrelid, p.refobjid) AND a.attnum = coalesce(d.adnum, p.refobjsubid)
           AND a.atttypid IN ('int2'::pg_catalog.regtype, 'int4'::pg_catalog.regtype, 'int8'::pg_catalog.regtype)
         CROSS JOIN LATERAL pg_catalog.unnest(pgaa.with_heirs(ARRAY[a.attrelid])) AS h(oid)
          JOIN pg_catalog.pg_class AS c ON c.oid = h.oid AND c.relkind = 'r' AND c.relpersistence <> 't'
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
         WHERE p.classid = 'pg_catalog.pg_attrdef'::pg_catalog.regclass AND p.refobjid = sequence
            OR p.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND p.objid = sequence
               AND p.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND p.deptype IN ('a', 'i')
    LOOP
        EXECUTE pg_catalog.format('SELECT pg_catalog.max(t.%1$I)::int8 FROM ONLY %2$I.%3$I AS t WHERE t.%1$I BETWEEN $1 AND $2',
            fed.attname, fed.nspname, fed.relname) INTO found USING low, high;
        highest := greatest(highest, found);
    END LOOP;
    RETURN highest;
END
$function$;

-- A hundred and twenty-eight ranges. All bigint values are below 2^53, which JavaScript can represent.
CREATE FUNCTION pgaa.range_width(type oid) RETURNS int8 LANGUAGE sql IMMUTABLE AS $function$
SELECT CASE type WHEN 'int2'::pg_catalog.regtype THEN 256
                 WHEN 'int4'::pg_catalog.regtype THEN 16777216
                 ELSE 70368744177664 END::int8
$function$;

-- How wide the ranges of a sequence are, or will be. A new one that belongs to no column may feed an integer, as in
-- Column(Integer, Sequence('s')) of SQLAlchemy. So it gives small values first, although it is of type bigint, until it
-- belongs to a column of that type.
CREATE FUNCTION pgaa.width_of(sequence oid) RETURNS int8 LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT CASE WHEN o.type IS NOT NULL THEN least(pgaa.range_width(o.type), pgaa.range_width(s.seqtypid))
                        WHEN s.seqmin > 0 AND s.seqmax - s.seqmin IN (254, 16777214, 70368744177662)
                        THEN s.seqmax - s.seqmin + 2
                        WHEN o.type IS NULL AND pg_catalog.age(a.xmin) <= 0 AND s.seqstart < 2147483648
                        THEN least(pgaa.range_width(s.seqtypid), 16777216)
                        ELSE pgaa.range_width(s.seqtypid) END
              FROM pg_catalog.pg_sequence AS s
              JOIN pg_catalog.pg_attribute AS a ON a.attrelid = s.seqrelid AND a.attnum = 1
              LEFT JOIN LATERAL (
                   SELECT c.atttypid AS type
                     FROM pg_catalog.pg_depend AS d
                     JOIN pg_catalog.pg_attribute AS c ON c.attrelid = d.refobjid AND c.attnum = d.refobjsubid
                    WHERE d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.objid = s.seqrelid
                      AND d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.deptype IN ('a', 'i')
                    LIMIT 1) AS o ON true
             WHERE s.seqrelid = sequence);
END
$function$;

-- Gives a sequence the values of this node alone: a range of them. The node with the ordinal `base` has the one with the
-- value `start` in it, or with START where that is not given. INCREMENT stays, because frameworks compare it with their
-- mapping, and migrations expect 1, 2, 3; steps of 128 and more are those of earlier versions of the agent. Sequences that
-- count down, or have limits of their own, are left alone. `used`: there may be values in this range.
CREATE FUNCTION pgaa.range_sequence(sequence oid, base int4, used boolean, start int8 DEFAULT NULL) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    made record;
    first int8;
    last int8;
    given int8;
    next int8;
BEGIN
    SELECT n.nspname, c.relname, w.width, s.seqmin,
           (l.ordinal - range_sequence.base + (f.start - 1) / w.width + 1280) % 128 AS place,
           s.seqincrement >= 128 AS stepped, s.seqstart, pg_catalog.age(a.xmin) <= 0 AS new, f.start,
           s.seqmax < s.seqmin + w.width - 2 AS narrow
      INTO made
      FROM pg_catalog.pg_sequence AS s
      JOIN pg_catalog.pg_class AS c ON c.oid = s.seqrelid
      JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
      JOIN pg_catalog.pg_attribute AS a ON a.attrelid = s.seqrelid AND a.attnum = 1
     CROSS JOIN LATERAL (SELECT pgaa.width_of(s.seqrelid)) AS w(width)
     CROSS JOIN pgaa.local AS l
      -- It may be older than the sequence, whose number another one had.
      LEFT JOIN pgaa.sequence_range AS r
             ON r.sequence = s.seqrelid AND (pg_catalog.age(a.xmin) > 0 OR pg_catalog.age(r.xmin) <= 0)
     CROSS JOIN LATERAL (SELECT coalesce(range_sequence.start, r.start,
                                         CASE WHEN pg_catalog.age(a.xmin) <= 0 AND s.seqmin = 1 THEN s.seqstart ELSE 1 END)) AS f(start)
     WHERE s.seqrelid = range_sequence.sequence AND c.relpersistence <> 't' AND NOT s.seqcycle AND f.start <= 128 * w.width
       AND n.nspname <> ALL (l.excluded_schemas::name[])
       AND s.seqincrement BETWEEN 1 AND 1024
       AND (s.seqmin > 0 AND s.seqmax - s.seqmin IN (254, 16777214, 70368744177662)
            -- A new one has such limits by LIKE, or from the dump of a mesh. MAXVALUE 255 may be its own.
            AND (r.sequence IS NOT NULL OR pg_catalog.age(a.xmin) > 0 OR s.seqmax - s.seqmin > 254)
            OR s.seqmin = 1 AND s.seqmax >= w.width * 127 - 1)
       AND l.ordinal IS NOT NULL AND range_sequence.base IS NOT NULL;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    first := made.place * made.width + 1;
    last := first + made.width - 2;
    IF made.new THEN
        -- This transaction has created it, and nobody else sees it. ALTER SEQUENCE would fire all event triggers again.
        UPDATE pg_catalog.pg_sequence AS s
           SET seqmin = first, seqmax = last, seqincrement = CASE WHEN made.stepped THEN 1 ELSE s.seqincrement END,
               seqstart = CASE WHEN s.seqstart NOT BETWEEN first AND last OR made.stepped THEN first ELSE s.seqstart END
         WHERE s.seqrelid = sequence;
        IF coalesce(pg_catalog.pg_sequence_last_value(sequence), made.seqstart) NOT BETWEEN first AND last THEN
            PERFORM pg_catalog.setval(sequence, first, false);
        END IF;
        INSERT INTO pgaa.sequence_range (sequence, base, start) VALUES (sequence, base, made.start)
            ON CONFLICT ON CONSTRAINT sequence_range_pkey DO UPDATE SET base = excluded.base, start = excluded.start;
        RETURN;
    END IF;
    EXECUTE pg_catalog.format('SELECT s.last_value + CASE WHEN s.is_called THEN 1 ELSE 0 END FROM %I.%I AS s', made.nspname, made.relname)
       INTO given;
    next := CASE WHEN given BETWEEN first AND last THEN given ELSE first END;
    IF used OR made.narrow THEN
        -- Where other nodes have given values of this range until now, they may do so for a moment.
        next := greatest(next, pgaa.highest_value(sequence, first, last)
                                   + CASE WHEN made.stepped THEN 1280000 ELSE 1 END);
    END IF;
    IF next > last THEN
        RAISE EXCEPTION 'the sequence %.% has no values left for this node', made.nspname, made.relname
            USING ERRCODE = 'sequence_generator_limit_exceeded', HINT = 'Change it and its columns to bigint.';
    END IF;
    -- Without RESTART where it just goes on: other sessions take values meanwhile.
    EXECUTE pg_catalog.format('ALTER SEQUENCE %I.%I MINVALUE %s MAXVALUE %s %s %s %s',
        made.nspname, made.relname, first, last,
        CASE WHEN next <> given THEN pg_catalog.format('RESTART WITH %s', next) END,
        CASE WHEN made.stepped THEN 'INCREMENT BY 1' END,
        CASE WHEN made.place > 0 OR made.stepped OR made.seqmin > 1
             THEN pg_catalog.format('START WITH %s', first) END);
    INSERT INTO pgaa.sequence_range (sequence, base, start) VALUES (sequence, base, made.start)
        ON CONFLICT ON CONSTRAINT sequence_range_pkey DO UPDATE SET base = excluded.base, start = excluded.start;
END
$function$;

-- A sequence of which each node has a range can't begin to count down: each node would be at the end of its range.
CREATE FUNCTION pgaa.refuse_descending(sequences oid[]) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    descending regclass := (SELECT s.seqrelid FROM pg_catalog.pg_sequence AS s
                              JOIN pgaa.sequence_range AS r ON r.sequence = s.seqrelid
                             WHERE s.seqrelid = ANY (sequences) AND s.seqincrement < 0 LIMIT 1);
BEGIN
    IF descending IS NOT NULL THEN
        RAISE EXCEPTION 'the sequence % can''t count down: each node has a range of its values', descending
            USING ERRCODE = 'feature_not_supported',
                  HINT = 'Create another sequence that counts down. All nodes get the same values of that one.';
    END IF;
END
$function$;

-- A node has taken this range. Runs on all nodes.
CREATE FUNCTION pgaa.note_range(sequence oid, place int4) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
UPDATE pgaa.sequence_range AS r SET taken = r.taken || $2 WHERE r.sequence = $1
$function$;

-- Gives this node another range of a sequence, whose own one comes to its end. The agent calls it. Those at least 32 away
-- from the one with `start` are nobody's: each node begins with that which is as far from it as its ordinal is from that of
-- the node there. Returns whether there was one.
CREATE FUNCTION pgaa.take_next_range(name text) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    wanted oid := name::pg_catalog.regclass;
    width int8;
    free int4;
BEGIN
    -- From now on nobody else takes one, and all that were taken are known.
    PERFORM pgaa.need_schema_lease();
    -- Behind small ranges those that only bigint has. They are counted from 128 on.
    SELECT w.width, p.place + w.more INTO width, free
      FROM pgaa.sequence_range AS r
      JOIN pg_catalog.pg_sequence AS s ON s.seqrelid = r.sequence
     CROSS JOIN LATERAL (SELECT pgaa.width_of(wanted) AS now, pgaa.range_width(s.seqtypid) AS last) AS own
     CROSS JOIN LATERAL (SELECT own.now, 0 UNION SELECT own.last, 128 WHERE own.last > own.now) AS w(width, more)
     CROSS JOIN pg_catalog.generate_series(32, 95) AS away(places)
     CROSS JOIN LATERAL (SELECT ((away.places + (r.start - 1) / w.width) % 128)::int4) AS p(place)
     WHERE r.sequence = wanted AND p.place + w.more <> ALL (r.taken)
       AND pgaa.highest_value(wanted, p.place * w.width + 1, (p.place + 1) * w.width) IS NULL
     ORDER BY w.width, pg_catalog.abs(away.places - 64), away.places
     LIMIT 1;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM pgaa.note_range(wanted, free);
    IF pgaa.need_schema_lease() <> 0 THEN
        PERFORM pgaa.record_change(current_user, '{}', 'SELECT', pg_catalog.format(
            'SELECT pgaa.note_range(%L::pg_catalog.regclass, %s)', name, free), NULL);
    END IF;
    EXECUTE pg_catalog.format('ALTER SEQUENCE %s MINVALUE %s MAXVALUE %s START WITH %2$s RESTART WITH %2$s',
        name, free % 128 * width + 1, (free % 128 + 1) * width - 1);
    RETURN true;
END
$function$;

-- The sequences of integer columns of these tables that give larger values: the columns had the type bigint until now.
CREATE FUNCTION pgaa.narrowed_sequences(relations oid[]) RETURNS SETOF text LANGUAGE sql STABLE AS $function$
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname)
  FROM pg_catalog.pg_depend AS d
  JOIN pg_catalog.pg_attribute AS a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
  JOIN pg_catalog.pg_sequence AS s ON s.seqrelid = d.objid
  JOIN pg_catalog.pg_class AS c ON c.oid = s.seqrelid
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
  JOIN pgaa.sequence_range AS r ON r.sequence = s.seqrelid
 WHERE d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.refobjid = ANY (relations)
   AND d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.deptype IN ('a', 'i')
   AND s.seqmax::numeric - s.seqmin + 2 > pgaa.range_width(a.atttypid)
$function$;

-- Gives each node a range of the values of an existing sequence. The node that this is called on keeps the range
-- in which the values are now. The agent calls it.
CREATE FUNCTION pgaa.spread_sequence(name text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    sequence oid := name::pg_catalog.regclass;
    base int4;
    highest int8;
BEGIN
    SELECT l.ordinal, greatest(1, pgaa.highest_value(sequence, 1, w.width * 128 - 1)) INTO base, highest
      FROM pgaa.local AS l
     CROSS JOIN LATERAL (SELECT pgaa.width_of(sequence)) AS w(width);
    PERFORM pgaa.range_sequence(sequence, base, true, highest);
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_sequence AS s
                    WHERE s.seqrelid = sequence AND s.seqmax = s.seqmin + pgaa.width_of(sequence) - 2) THEN
        RAISE EXCEPTION 'no node can have a range of its own of the sequence %', name
            USING ERRCODE = 'feature_not_supported',
                  HINT = 'It has to begin at 1 and go up by 1000 at most, without CYCLE.';
    END IF;
    IF pgaa.need_schema_lease() <> 0 THEN
        PERFORM pgaa.record_change(current_user, '{}', 'SELECT', pg_catalog.format(
            'SELECT pgaa.range_sequence(%L::pg_catalog.regclass, %s, true, %s)', name, base, highest), NULL);
    END IF;
END
$function$;

-- The same on a node that was copied from another, which had this range or the whole: the agent calls it.
CREATE FUNCTION pgaa.take_own_ranges() RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
SELECT pgaa.range_sequence(s.seqrelid, coalesce(r.base, l.source - (s.seqmin / w.width)::int4), true, coalesce(r.start, 1))
  FROM pg_catalog.pg_sequence AS s
  LEFT JOIN pgaa.sequence_range AS r ON r.sequence = s.seqrelid
 CROSS JOIN pgaa.local AS l
 CROSS JOIN LATERAL (SELECT pgaa.width_of(s.seqrelid)) AS w(width)
 WHERE s.seqmin > 0 AND s.seqmax = s.seqmin + w.width - 2
$function$
