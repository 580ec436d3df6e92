-- Spare ranges. They are handed out under the schema lease, so all that were taken are known.

-- A node has taken this range. Runs on all nodes.
CREATE OR REPLACE FUNCTION pgaa.note_range(sequence oid, place int4) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
UPDATE pgaa.sequence_range AS r SET taken = r.taken || $2 WHERE r.sequence = $1
$function$;

-- Takes a range that no node has used or holds; NULL if there is none. Each node begins with the range that is as far from the one
-- with `start` as its ordinal is from that of the node there. So those at least 32 away are spares, unless one of the members'
-- `ordinals` leads there. Nearer ones are the last resort of a caller who gives no ordinals.
CREATE OR REPLACE FUNCTION pgaa.take_free_range(wanted oid, ordinals int4[], OUT place int4, OUT first int8, OUT last int8)
    LANGUAGE plpgsql AS $function$
BEGIN
    FOR place, first, last IN
        -- Behind small ranges come those that only bigint has. They are counted from 128 on.
        SELECT p.place + w.more, p.place * w.width + 1, (p.place + 1) * w.width - 1
          FROM pgaa.sequence_range AS r
          JOIN pg_catalog.pg_sequence AS s ON s.seqrelid = r.sequence
         CROSS JOIN LATERAL (SELECT pgaa.width_of(wanted) AS now, pgaa.range_width(s.seqtypid) AS widest) AS own
         CROSS JOIN LATERAL (SELECT own.now, 0 UNION SELECT own.widest, 128 WHERE own.widest > own.now) AS w(width, more)
         CROSS JOIN pg_catalog.generate_series(1, 127) AS away(places)
         CROSS JOIN LATERAL (SELECT ((away.places + (r.start - 1) / w.width) % 128)::int4) AS p(place)
         WHERE r.sequence = wanted AND p.place + w.more <> ALL (r.taken) AND (ordinals IS NULL OR away.places BETWEEN 32 AND 95)
           AND NOT EXISTS (SELECT FROM pg_catalog.unnest(ordinals) AS o(ordinal) WHERE (o.ordinal - r.base) & 127 = away.places)
           AND p.place * w.width + 1 NOT BETWEEN s.seqmin AND s.seqmax
         ORDER BY w.width, pg_catalog.abs(away.places - 64), away.places
    LOOP
        CONTINUE WHEN EXISTS (SELECT FROM pgaa.sequence_position AS p
                               WHERE p.sequence = wanted AND p.is_current AND (p.low, p.high) = (take_free_range.first, last));
        CONTINUE WHEN pgaa.highest_used(wanted, first, last) IS NOT NULL;
        PERFORM pgaa.note_range(wanted, place);
        RETURN;
    END LOOP;
    place := NULL;
END
$function$;

-- Gives this node another range of a sequence, whose own one comes to its end. The agent calls it. Returns whether there was one.
CREATE OR REPLACE FUNCTION pgaa.take_next_range(name text, ordinals int4[]) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    wanted oid := name::pg_catalog.regclass;
    term int8 := pgaa.need_schema_lease();
    own pg_catalog.pg_sequence := pgaa.ranged_sequence(wanted);
    free record;
BEGIN
    IF own IS NULL THEN
        RETURN false;
    -- It may have got one while it waited for the lease.
    ELSIF pgaa.given_value(wanted) <= own.seqmax - (own.seqmax - own.seqmin) / 8 THEN
        RETURN true;
    END IF;
    free := pgaa.take_free_range(wanted, ordinals);
    IF free.place IS NULL THEN
        RETURN false;
    ELSIF term <> 0 THEN
        PERFORM pgaa.record_change(current_user, '{}', 'SELECT', pg_catalog.format(
            'SELECT pgaa.note_range(%L::pg_catalog.regclass, %s)', name, free.place), NULL);
    END IF;
    PERFORM pgaa.leave_limits(own), pgaa.enter_range(wanted, free.first, free.last, free.first);
    RETURN true;
END
$function$;

-- Runs on all nodes. The values up to `through` count as used. `offers` has [place, first, last] for some nodes. They take that
-- range if their own one has no value left, or if the offer is `binding`.
CREATE OR REPLACE FUNCTION pgaa.accept_offers(sequence oid, through int8, offers jsonb, binding boolean) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    own pg_catalog.pg_sequence := pgaa.ranged_sequence(sequence);
    offer jsonb := offers -> pgaa.own_number()::text;
    is_offered_to_another boolean := EXISTS (SELECT FROM pg_catalog.jsonb_each(offers) AS o WHERE (o.value ->> 1)::int8 = own.seqmin);
BEGIN
    PERFORM pgaa.note_position(ROW(sequence, -1, 1, through, 1, through, true)) WHERE through IS NOT NULL;
    PERFORM pgaa.note_range(r.sequence, (o.value ->> 0)::int4) FROM pg_catalog.jsonb_each(offers) AS o, pgaa.sequence_range AS r
      WHERE r.sequence = accept_offers.sequence AND (o.value ->> 0)::int4 <> ALL (r.taken);
    -- The overlap is over, although the nodes report their new ranges only later.
    PERFORM pgaa.note_position(ROW(sequence, o.key::int8, (o.value ->> 1)::int8, (o.value ->> 2)::int8, NULL, (o.value ->> 1)::int8 - 1, true))
       FROM pg_catalog.jsonb_each(offers) AS o WHERE binding AND o.key::int8 <> pgaa.own_number();
    IF own IS NULL THEN
        RETURN;
    ELSIF NOT (binding AND offer IS NOT NULL OR is_offered_to_another OR greatest(through, pgaa.given_value(sequence)) >= own.seqmax) THEN
        PERFORM pg_catalog.setval(sequence, through) WHERE through > pgaa.given_value(sequence);
    ELSIF offer IS NULL THEN
        -- The agent takes another range.
        PERFORM pg_catalog.setval(sequence, own.seqmax);
    ELSE
        PERFORM pgaa.leave_limits(own), pgaa.enter_range(sequence, (offer ->> 1)::int8, (offer ->> 2)::int8, (offer ->> 1)::int8);
    END IF;
END
$function$;

-- Offers each of these nodes a spare range. Does nothing, and returns false, unless there are enough and all members can take them.
CREATE OR REPLACE FUNCTION pgaa.offer_ranges(sequence oid, through int8, nodes int8[], binding boolean) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    term int8;
    node int8;
    free record;
    offers jsonb := '{}';
BEGIN
    IF pgaa.lacks_module() THEN
        RETURN false;
    END IF;
    term := pgaa.need_schema_lease();
    BEGIN
        PERFORM pgaa.note_position(ROW(sequence, -1, 1, through, 1, through, true)) WHERE through IS NOT NULL;
        FOREACH node IN ARRAY nodes LOOP
            free := pgaa.take_free_range(sequence, NULL);
            IF free.place IS NULL THEN
                RAISE EXCEPTION 'too few' USING ERRCODE = 'PGAA1';
            END IF;
            offers := offers || pg_catalog.jsonb_build_object(node, ARRAY[free.place, free.first, free.last]);
        END LOOP;
    EXCEPTION WHEN SQLSTATE 'PGAA1' THEN
        RETURN false;
    END;
    IF term <> 0 THEN
        PERFORM pgaa.record_change(current_user, '{}', 'SELECT', pg_catalog.format(
            'SELECT pgaa.accept_offers(%L::pg_catalog.regclass, %L, %L, %L)', sequence::regclass, through, offers, binding), NULL);
    END IF;
    PERFORM pgaa.accept_offers(sequence, through, offers, binding);
    RETURN true;
END
$function$;

-- Has all nodes continue above a value, as one server would. Returns whether they do.
CREATE OR REPLACE FUNCTION pgaa.skip_values(sequence oid, through int8) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    own pg_catalog.pg_sequence := pgaa.ranged_sequence(sequence);
    below int8[];
BEGIN
    IF own IS NULL OR through < least(own.seqmax - own.seqmin + 1, 16777215) OR EXISTS (
           SELECT FROM pgaa.sequence_position AS p WHERE p.sequence = own.seqrelid AND p.node = -1 AND p.given >= through) THEN
        RETURN true;
    END IF;
    -- A node that has reported no range yet may have any.
    below := ARRAY(
        SELECT m.node FROM pgaa.member_numbers() AS m(node)
         WHERE CASE WHEN m.node = pgaa.own_number() THEN own.seqmax <= through
                    ELSE NOT EXISTS (SELECT FROM pgaa.sequence_position AS p
                                      WHERE p.sequence = own.seqrelid AND p.node = m.node AND p.is_current AND p.high > through
                                        AND pgaa.is_range(p.low, p.high)) END);
    RETURN below = '{}' OR pgaa.offer_ranges(sequence, through, below, false);
END
$function$;

-- Gives members that share a range, or a whole sequence, their own ones. The agent calls it. Returns the sequences.
CREATE OR REPLACE FUNCTION pgaa.separate_ranges(dry_run boolean) RETURNS SETOF text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    shared record;
BEGIN
    FOR shared IN SELECT u.oid::regclass::text AS name FROM pgaa.undivided_sequences() AS u(oid) LOOP
        PERFORM pgaa.spread_sequence(shared.name) WHERE NOT dry_run;
        RETURN NEXT shared.name;
    END LOOP;
    FOR shared IN SELECT o.* FROM pgaa.overlapping_ranges() AS o LOOP
        IF NOT dry_run AND NOT pgaa.offer_ranges(shared.sequence, NULL, shared.nodes, true) THEN
            RAISE EXCEPTION 'the sequence % has no spare range, or a member runs without the server module', shared.sequence::regclass
                USING ERRCODE = 'sequence_generator_limit_exceeded', HINT = 'Load the module on all nodes, or change it and its columns to bigint.';
        END IF;
        RETURN NEXT shared.sequence::regclass::text;
    END LOOP;
END
$function$;
