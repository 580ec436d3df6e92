-- Gives a sequence the values of this node alone: a range of them. The node with the ordinal `base` has the one with the
-- value `start` in it, or with START where that is not given. INCREMENT stays, because frameworks compare it with their
-- mapping, and migrations expect 1, 2, 3; steps of 128 and more are those of earlier versions of the agent. Sequences that
-- count down, or have limits of their own, are left alone. `used`: there may be values in this range.
CREATE OR REPLACE FUNCTION pgaa.range_sequence(sequence oid, base int4, used boolean, start int8 DEFAULT NULL) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    made record;
    first int8;
    last int8;
    given int8;
    next int8;
    highest int8;
BEGIN
    IF pgaa.shares_sequences() THEN
        RETURN;
    END IF;
    SELECT n.nspname, c.relname, w.width, s.seqmin, s.seqmax,
           (l.ordinal - range_sequence.base + (f.start - 1) / w.width) & 127 AS place, r.taken,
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
        highest := pgaa.highest_value(sequence, first, last);
        next := greatest(next, highest + CASE WHEN made.stepped OR made.narrow AND highest > made.seqmax THEN 1280000 ELSE 1 END);
    END IF;
    IF made.place = ANY (made.taken) OR next > last AND made.taken <> '{}' THEN
        -- Another node has taken this range, or a former one has used it up. No value is given until the agent has taken another.
        EXECUTE pg_catalog.format('ALTER SEQUENCE %I.%I MINVALUE %s MAXVALUE %s START WITH %4$s RESTART WITH %4$s',
            made.nspname, made.relname, first, last);
        PERFORM pg_catalog.setval(sequence, last, true);
        RETURN;
    ELSIF next > last THEN
        RAISE EXCEPTION 'the sequence %.% has no values left for this node', made.nspname, made.relname
            USING ERRCODE = 'sequence_generator_limit_exceeded', HINT = 'Change it and its columns to bigint.';
    END IF;
    -- First, because the event trigger of ALTER SEQUENCE gives a sequence without this row a range of its own choice.
    INSERT INTO pgaa.sequence_range (sequence, base, start) VALUES (sequence, base, made.start)
        ON CONFLICT ON CONSTRAINT sequence_range_pkey DO UPDATE SET base = excluded.base, start = excluded.start;
    -- Without RESTART where it just goes on: other sessions take values meanwhile.
    EXECUTE pg_catalog.format('ALTER SEQUENCE %I.%I MINVALUE %s MAXVALUE %s %s %s %s',
        made.nspname, made.relname, first, last,
        CASE WHEN next <> given THEN pg_catalog.format('RESTART WITH %s', next) END,
        CASE WHEN made.stepped THEN 'INCREMENT BY 1' END,
        CASE WHEN made.place > 0 OR made.stepped OR made.seqmin > 1
             THEN pg_catalog.format('START WITH %s', first) END);
END
$function$;

-- A sequence of which each node has a range can't begin to count down: each node would be at the end of its range.
CREATE OR REPLACE FUNCTION pgaa.refuse_descending(sequences oid[]) RETURNS void LANGUAGE plpgsql AS $function$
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
