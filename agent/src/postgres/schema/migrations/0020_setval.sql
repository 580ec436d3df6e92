-- Migration 20: setval() and RESTART with a value of another node's range. Runs once, in a transaction.
--
-- Tools that load rows with their keys end with setval(max(id)): Django's loaddata, Rails' fixtures, every dump. They want
-- the sequence to give no value that is in the table. So each node stays in its range, and continues behind the highest
-- value that the table has there.

-- Replicated, and always empty: a row is deleted at once, and a trigger on the other nodes sees it pass.
CREATE TABLE pgaa.sequence_value (
    id uuid PRIMARY KEY DEFAULT pg_catalog.gen_random_uuid(),
    name text NOT NULL,
    given int8 NOT NULL
);

CREATE FUNCTION pgaa.value_arrives() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER value_arrives BEFORE INSERT ON pgaa.sequence_value FOR EACH ROW EXECUTE FUNCTION pgaa.value_arrives();
ALTER TABLE pgaa.sequence_value ENABLE REPLICA TRIGGER value_arrives;

-- Passes a value of setval() on to all nodes. Returns whether that is all, because it is outside this node's range.
CREATE FUNCTION pgaa.share_value(sequence regclass, value int8, is_called boolean) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    own pg_catalog.pg_sequence := pgaa.ranged_sequence(sequence);
BEGIN
    IF own IS NULL OR value < 1 OR (SELECT u.last_value < 0 FROM pgaa.schema_lease_until AS u)
       -- setval() has checked the privilege, but members of pg_read_all_data can call this function directly.
       OR NOT pg_catalog.has_sequence_privilege(session_user, sequence, 'UPDATE') AND EXISTS (
              SELECT FROM pg_catalog.pg_roles AS r
               WHERE pg_catalog.pg_has_role(session_user, r.oid, 'MEMBER')
                 AND pg_catalog.has_schema_privilege(r.oid, 'pgaa', 'USAGE')) THEN
        RETURN false;
    END IF;
    PERFORM pgaa.advance_everywhere(sequence, value - CASE WHEN is_called THEN 0 ELSE 1 END);
    RETURN value NOT BETWEEN own.seqmin AND own.seqmax;
END
$function$;

-- PostgreSQL's own setval() takes a regclass, and stays as it is. Tools pass a text or a literal, and for those PostgreSQL
-- prefers these two. pg_dump leaves them out, and they are dropped with our schema.
CREATE FUNCTION pg_catalog.setval(name text, value int8, is_called boolean) RETURNS int8 LANGUAGE sql STRICT
    RETURN (SELECT CASE WHEN NOT pg_catalog.has_sequence_privilege(s.oid, 'UPDATE') THEN pg_catalog.setval(s.oid, value, is_called)
                        WHEN pgaa.share_value(s.oid, value, is_called) THEN value
                        ELSE pg_catalog.setval(s.oid, value, is_called) END
              -- Unlike the cast it takes an OID, too.
              FROM pg_catalog.regclassin(pg_catalog.textout(name)) AS s(oid));
CREATE FUNCTION pg_catalog.setval(name text, value int8) RETURNS int8 LANGUAGE sql STRICT
    RETURN pg_catalog.setval(name, value, true);
GRANT EXECUTE ON FUNCTION pg_catalog.setval(text, int8, boolean), pg_catalog.setval(text, int8) TO PUBLIC;

-- Before RESTART or START with a value outside this node's range, which PostgreSQL would refuse: the sequence has no limits
-- until finish_restart().
CREATE FUNCTION pgaa.prepare_restart(statement text, path text, role text) RETURNS void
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
CREATE FUNCTION pgaa.finish_restart() RETURNS void LANGUAGE plpgsql AS $function$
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
$function$
