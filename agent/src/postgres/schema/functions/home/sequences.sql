-- With writes.mode = "home" sequences have no ranges: each home continues where the last one stopped.

CREATE OR REPLACE FUNCTION pgaa.shares_sequences() RETURNS boolean LANGUAGE sql STABLE
    RETURN coalesce(pg_catalog.current_setting('pgaa.home_only', true) OPERATOR(pg_catalog.=) 'on', false);

-- Those that follow the home. One that cycles has no highest value.
CREATE OR REPLACE FUNCTION pgaa.shared_sequences() RETURNS SETOF pg_catalog.pg_sequence LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN QUERY
    SELECT s.*
      FROM pg_catalog.pg_sequence AS s
      JOIN pg_catalog.pg_class AS c ON c.oid = s.seqrelid
      JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
      JOIN pgaa.local AS l ON n.nspname <> ALL (l.excluded_schemas::name[] || '{pgaa, pglogical, repack}'::name[])
     WHERE c.relpersistence <> 't' AND NOT s.seqcycle AND pgaa.shares_sequences();
END
$function$;

-- The last values of those that were used, as a JSON object.
CREATE OR REPLACE FUNCTION pgaa.sequence_values() RETURNS text LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
SELECT coalesce(pg_catalog.json_object_agg(s.seqrelid::regclass::text, v.last) FILTER (WHERE v.last IS NOT NULL)::text, '{}')
  FROM pgaa.shared_sequences() AS s, pg_catalog.pg_sequence_last_value(s.seqrelid) AS v(last)
$function$;

-- Gives sequences that had a range for each node all values of their type again.
CREATE OR REPLACE FUNCTION pgaa.lift_ranges() RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    ranged record;
    highest int8;
BEGIN
    FOR ranged IN
        SELECT s.seqrelid AS id, s.seqmin, coalesce(r.start, 1) AS start
          FROM pgaa.shared_sequences() AS s LEFT JOIN pgaa.sequence_range AS r ON r.sequence = s.seqrelid
         -- See range_width().
         WHERE greatest(s.seqmax, 0) - greatest(s.seqmin, 0) IN (254, 16777214, 70368744177662) AND s.seqmin > 0
           AND (r.sequence IS NOT NULL OR s.seqmax - s.seqmin > 254)
    LOOP
        highest := greatest(nullif(pgaa.given_value(ranged.id), ranged.seqmin - 1), pgaa.highest_value(ranged.id, 1, 9223372036854775807));
        EXECUTE pg_catalog.format('ALTER SEQUENCE %s NO MINVALUE NO MAXVALUE START WITH %s RESTART WITH %2$s',
            ranged.id::regclass, ranged.start);
        PERFORM pg_catalog.setval(s.seqrelid, least(highest, s.seqmax)) FROM pg_catalog.pg_sequence AS s
          WHERE s.seqrelid = ranged.id AND highest IS NOT NULL;
        DELETE FROM pgaa.sequence_range AS r WHERE r.sequence = ranged.id;
    END LOOP;
END
$function$;

-- Advances the sequences to the values of other nodes' sequence_values(). With `gap` it goes beyond the values in their columns,
-- and skips as many as a lost home may have used in commits that are still to arrive: 100,000, or a ten-thousandth of a
-- smaller sequence.
CREATE OR REPLACE FUNCTION pgaa.follow_sequences(others text[], gap boolean) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    own record;
    wanted numeric;
BEGIN
    PERFORM pgaa.lift_ranges();
    FOR own IN
        SELECT s.seqrelid AS id, s.seqmin, s.seqmax, s.seqincrement AS step, v.last,
               CASE WHEN s.seqincrement > 0 THEN t.highest ELSE t.lowest END AS theirs
          FROM pgaa.shared_sequences() AS s
         CROSS JOIN pg_catalog.pg_sequence_last_value(s.seqrelid) AS v(last)
          LEFT JOIN (SELECT e.key, pg_catalog.max(e.value::int8), pg_catalog.min(e.value::int8)
                       FROM pg_catalog.unnest(others) AS o(document), pg_catalog.json_each_text(o.document::json) AS e
                      GROUP BY e.key) AS t(name, highest, lowest) ON t.name = s.seqrelid::regclass::text
    LOOP
        CONTINUE WHEN NOT gap AND (own.theirs IS NULL OR own.theirs = own.last);
        own.last := coalesce(own.last, pgaa.given_value(own.id));
        wanted := CASE WHEN own.step > 0 THEN greatest(own.last, own.theirs) ELSE least(own.last, own.theirs) END;
        IF gap AND own.step > 0 THEN
            wanted := greatest(wanted, pgaa.highest_value(own.id, own.seqmin, own.seqmax));
        END IF;
        IF gap THEN
            wanted := wanted + own.step * least(100000, pg_catalog.floor((own.seqmax::numeric - own.seqmin) / pg_catalog.abs(own.step) / 10000));
        END IF;
        IF wanted <> own.last THEN
            PERFORM pg_catalog.setval(own.id, greatest(own.seqmin, least(own.seqmax, wanted))::int8);
        END IF;
    END LOOP;
END
$function$;
