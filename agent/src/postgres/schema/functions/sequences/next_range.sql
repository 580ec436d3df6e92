-- A node has taken this range. Runs on all nodes.
CREATE OR REPLACE FUNCTION pgaa.note_range(sequence oid, place int4) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
UPDATE pgaa.sequence_range AS r SET taken = r.taken || $2 WHERE r.sequence = $1
$function$;

-- Gives this node another range of a sequence, whose own one comes to its end. The agent calls it. Each node begins with the
-- range that is as far from the one with `start` as its ordinal is from that of the node there. So those at least 32 away are
-- free, unless one of the members' `ordinals` leads there. Returns whether there was one.
CREATE OR REPLACE FUNCTION pgaa.take_next_range(name text, ordinals int4[]) RETURNS boolean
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
       AND NOT EXISTS (SELECT FROM pg_catalog.unnest(ordinals) AS o(ordinal) WHERE (o.ordinal - r.base) & 127 = away.places)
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
