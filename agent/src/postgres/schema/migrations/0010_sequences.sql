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
