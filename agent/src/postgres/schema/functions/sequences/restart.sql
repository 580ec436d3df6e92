-- Before RESTART or START with a value outside this node's range, which PostgreSQL would refuse: the sequence has no limits
-- until finish_restart().
CREATE OR REPLACE FUNCTION pgaa.prepare_restart(statement text, path text, role text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    found text[] := pg_catalog.regexp_match(statement, pg_catalog.replace(pg_catalog.replace(
        '^[[:space:]]*alter#(?:table|sequence)#(?:if#exists#)?(?:only#)?(@)#(?:alter#(?:column#)?(@)#)?'
        '[^,'']*[[:<:]](?:re)?start#(?:with#)?([0-9]{1,18})[[:>:]]', '#', '[[:space:]]+'), '@', '(?:[[:alnum:]_$.]|"[^"]*")+'), 'i');
    altered oid := pgaa.relation_in(path, role, found[1]);
    own pg_catalog.pg_sequence;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = altered AND pg_catalog.pg_has_role(role, c.relowner, 'USAGE'))
       -- These give the sequence another range anyway. A second subcommand could take values while there are no limits.
       OR statement ~* '[[:<:]](as|minvalue|maxvalue)[[:>:]]|,' THEN
        RETURN;
    ELSIF found[2] IS NOT NULL THEN
        -- In the order of ALTER TABLE and INSERT: first the table, then its sequence.
        EXECUTE pg_catalog.format('LOCK TABLE ONLY %s', altered::regclass);
        altered := pg_catalog.pg_get_serial_sequence(altered::regclass::text, (pg_catalog.parse_ident(found[2]))[1])::regclass;
    END IF;
    own := pgaa.ranged_sequence(altered);
    IF own IS NULL OR found[3]::int8 BETWEEN own.seqmin AND own.seqmax THEN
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
