-- Without ranges each home continues where the last one stopped.

-- The last values, as a JSON object. That of a sequence whose next value is set is the one before.
CREATE OR REPLACE FUNCTION pgaa.sequence_values() RETURNS text LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
SELECT coalesce(pg_catalog.json_object_agg(s.seqrelid::regclass::text, p.given) FILTER (WHERE p.given BETWEEN s.seqmin AND s.seqmax)::text, '{}')
  FROM pgaa.user_sequences() AS s, pgaa.own_position(s, 0, false) AS p WHERE pgaa.has_one_writer()
$function$;

-- The same for each node that is no member any more, by the positions that came with its transactions. That includes a member's
-- database from before its resynchronisation, and the mesh that this one was restored from.
CREATE OR REPLACE FUNCTION pgaa.departed_values() RETURNS SETOF text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN QUERY
    SELECT pg_catalog.json_object_agg(s.seqrelid::regclass::text, p.given)::text
      FROM pgaa.sequence_position AS p JOIN pg_catalog.pg_sequence AS s ON s.seqrelid = p.sequence
     WHERE p.is_current AND p.first IS NOT NULL AND p.given BETWEEN s.seqmin AND s.seqmax AND p.node NOT IN (SELECT pgaa.member_numbers())
       -- An old position in a cycle may look like a new one.
       AND NOT s.seqcycle
     GROUP BY p.node;
END
$function$;

-- Gives a sequence that had a range for each node all values of its type again.
CREATE OR REPLACE FUNCTION pgaa.lift_range(own pg_catalog.pg_sequence) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    highest int8;
BEGIN
    PERFORM pgaa.leave_limits(own);
    EXECUTE pg_catalog.format('ALTER SEQUENCE %s NO MINVALUE NO MAXVALUE START WITH %s RESTART WITH %2$s', own.seqrelid::regclass,
        coalesce((SELECT r.start FROM pgaa.sequence_range AS r WHERE r.sequence = own.seqrelid), 1));
    DELETE FROM pgaa.sequence_range AS r WHERE r.sequence = own.seqrelid;
    own := (SELECT s FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = own.seqrelid);
    highest := pgaa.highest_used(own.seqrelid, 1, own.seqmax);
    PERFORM pg_catalog.setval(own.seqrelid, highest) WHERE highest IS NOT NULL;
    PERFORM pgaa.note_position(pgaa.own_position(own, pgaa.own_number(), false));
END
$function$;

-- Makes sequences with blocks or ranges ordinary ones again. Returns how many they were.
CREATE OR REPLACE FUNCTION pgaa.lift_some_ranges(count_max int4) RETURNS int4 LANGUAGE plpgsql AS $function$
DECLARE
    own pg_catalog.pg_sequence;
    lifted int4 := pgaa.unshare_sequences(count_max);
BEGIN
    FOR own IN
        SELECT s.* FROM pgaa.user_sequences() AS s LEFT JOIN pgaa.sequence_range AS r ON r.sequence = s.seqrelid
         WHERE pgaa.is_range(s.seqmin, s.seqmax) AND NOT s.seqcycle AND (r.sequence IS NOT NULL OR s.seqmax - s.seqmin > 254)
    LOOP
        EXIT WHEN lifted = count_max;
        lifted := lifted + 1;
        PERFORM pgaa.lift_range(own);
    END LOOP;
    RETURN lifted;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.lift_ranges() RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pgaa.lift_some_ranges(NULL);
END
$function$;

-- How far a value lies ahead of the last one. In a cycle, what is more than half a round ahead counts as behind.
CREATE OR REPLACE FUNCTION pgaa.lead_of(own pg_catalog.pg_sequence, last int8, value int8) RETURNS numeric LANGUAGE plpgsql IMMUTABLE AS $function$
DECLARE
    size numeric := own.seqmax::numeric - own.seqmin + 1;
    lead numeric := (value::numeric - last) * pg_catalog.sign(own.seqincrement::numeric);
BEGIN
    RETURN CASE WHEN own.seqcycle THEN ((lead + pg_catalog.div(size, 2)) % size + size) % size - pg_catalog.div(size, 2) ELSE lead END;
END
$function$;

-- Advances the sequences to the values of other nodes' sequence_values(). With `gap` it goes beyond the positions that have come with
-- transactions, and skips as many values as a lost home may have used in commits that are still to arrive: 100,000, or a
-- ten-thousandth of a smaller sequence.
CREATE OR REPLACE FUNCTION pgaa.follow_sequences(others text[], gap boolean) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one record;
    own pg_catalog.pg_sequence;
    last int8;
    size numeric;
    wanted numeric;
BEGIN
    IF NOT pgaa.may_lift_ranges() THEN
        RETURN;
    END IF;
    PERFORM pgaa.lift_ranges();
    FOR one IN
        SELECT s AS own, t.values
          FROM pgaa.user_sequences() AS s
          LEFT JOIN (SELECT e.key, pg_catalog.array_agg(e.value::int8)
                       FROM pg_catalog.unnest(others) AS o(document), pg_catalog.json_each_text(o.document::json) AS e
                      GROUP BY e.key) AS t(name, values) ON t.name = s.seqrelid::regclass::text
         WHERE gap OR t.values IS NOT NULL
    LOOP
        own := one.own;
        last := (pgaa.own_position(own, 0, false)).given;
        size := own.seqmax::numeric - own.seqmin + 1;
        IF gap THEN
            -- The last position of a lost node can be from before the sequence was narrowed.
            one.values := one.values || ARRAY(SELECT p.given FROM pgaa.sequence_position AS p
                                               WHERE p.sequence = own.seqrelid AND p.is_current AND p.given BETWEEN own.seqmin AND own.seqmax
                                                 AND (p.first IS NOT NULL OR NOT pgaa.is_range(p.low, p.high)));
            -- A server without the module sends no positions.
            IF pgaa.lacks_module() AND own.seqincrement > 0 AND NOT own.seqcycle THEN
                one.values := one.values || pgaa.highest_value(own.seqrelid, own.seqmin, own.seqmax);
            END IF;
        END IF;
        wanted := last + pg_catalog.sign(own.seqincrement::numeric)
                         * greatest(0, (SELECT pg_catalog.max(pgaa.lead_of(own, last, v.value)) FROM pg_catalog.unnest(one.values) AS v(value)));
        IF gap THEN
            wanted := wanted + own.seqincrement * least(100000, pg_catalog.floor((size - 1) / pg_catalog.abs(own.seqincrement::numeric) / 10000));
        END IF;
        IF wanted <> last THEN
            PERFORM pg_catalog.setval(own.seqrelid, CASE WHEN own.seqcycle THEN ((wanted - own.seqmin) % size + size) % size + own.seqmin
                                                         ELSE greatest(own.seqmin, least(own.seqmax, wanted)) END::int8);
        END IF;
    END LOOP;
END
$function$;
