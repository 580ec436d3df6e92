-- Before RESTART or START with a value outside this node's range, which PostgreSQL would refuse: the sequence has no limits
-- until finish_restart().
CREATE OR REPLACE FUNCTION pgaa.lift_limits(facts jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    altered oid := pgaa.target_of(facts);
    own pg_catalog.pg_sequence;
BEGIN
    IF NOT pgaa.is_owned_by_author(facts, altered) THEN
        RETURN;
    ELSIF facts ? 'identity' THEN
        -- In the order of ALTER TABLE and INSERT: first the table, then its sequence.
        EXECUTE pg_catalog.format('LOCK TABLE ONLY %s', altered::regclass);
        altered := pg_catalog.pg_get_serial_sequence(altered::regclass::text, pgaa.fact(facts, 'identity'))::regclass;
    END IF;
    own := pgaa.ranged_sequence(altered);
    IF own IS NULL OR NOT EXISTS (SELECT FROM pg_catalog.jsonb_array_elements_text(facts -> 'starts') AS s(value)
                                   WHERE s.value::numeric > 0 AND s.value::numeric NOT BETWEEN own.seqmin AND own.seqmax) THEN
        RETURN;
    END IF;
    EXECUTE pg_catalog.format('ALTER SEQUENCE %s NO MINVALUE NO MAXVALUE', altered::regclass);
    PERFORM pgaa.remember('restarted', ARRAY[altered::int8, own.seqmin, own.seqmax, own.seqstart, pgaa.given_value(altered)]::text);
END
$function$;

-- After it: this node continues where it was, and the node whose range has the value continues with that.
CREATE OR REPLACE FUNCTION pgaa.finish_restart() RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    before int8[] := pgaa.remembered('restarted');
    altered oid := before[1];
    given int8 := pgaa.given_value(altered);
BEGIN
    EXECUTE pg_catalog.format('ALTER SEQUENCE %s MINVALUE %s MAXVALUE %s START WITH %s RESTART WITH %2$s',
        altered::regclass, before[2], before[3], before[4]);
    PERFORM pg_catalog.setval(altered, before[5]) WHERE before[5] >= before[2];
    PERFORM pgaa.advance_everywhere(altered, given), pgaa.remember('restarted', '');
END
$function$;
