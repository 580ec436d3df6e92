-- Writes and reads pgaa.schema_change. Changes are not numbered by nextval(), which would change the application's
-- lastval().

CREATE OR REPLACE FUNCTION pgaa.next_change_number() RETURNS int8 LANGUAGE plpgsql AS $function$
DECLARE
    number int8;
BEGIN
    LOCK TABLE pgaa.number_lock IN EXCLUSIVE MODE;
    number := pgaa.count_up('pgaa.schema_change_number');
    RAISE EXCEPTION 'unlocked' USING ERRCODE = 'PGAA1';
EXCEPTION WHEN SQLSTATE 'PGAA1' THEN
    RETURN number;
END
$function$;

-- The number of the newest change of each node that is here. Reads one row of each node.
CREATE OR REPLACE FUNCTION pgaa.newest_changes() RETURNS jsonb LANGUAGE plpgsql STABLE AS $function$
DECLARE
    newest jsonb := '{}';
    below uuid := 'ffffffff-ffff-ffff-ffff-ffffffffffff';
    highest int8;
BEGIN
    LOOP
        SELECT c.node, c.number INTO below, highest FROM pgaa.schema_change AS c
         WHERE c.node < below ORDER BY c.node DESC, c.number DESC LIMIT 1;
        EXIT WHEN NOT FOUND;
        newest := newest || pg_catalog.jsonb_build_object(below, highest);
    END LOOP;
    RETURN newest;
END
$function$;

-- Writes a statement for the other nodes, with its steps (table_steps.sql). To be called after need_schema_lease().
CREATE OR REPLACE FUNCTION pgaa.record_steps(author name, settings text[], tag text, statement text, rewritten text[], steps jsonb)
    RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    own_number int8 := pgaa.next_change_number();
BEGIN
    INSERT INTO pgaa.schema_change
           (node, number, term, after, known, ordinal, author, rights, tag, statement, settings, rewritten, seen)
    SELECT c.node, own_number, c.term, c.after, c.known, c.ordinal,
           author, pgaa.rights_of(author, 'USAGE'), tag, statement,
           CASE WHEN pgaa.change_takes_blocks() THEN settings || 'pgaa.blocks=true'::text ELSE settings END, coalesce(rewritten, '{}'),
           (SELECT coalesce(pg_catalog.jsonb_object_agg(h.node, h.sent_at), '{}') FROM pgaa.heartbeat AS h)
           || CASE WHEN steps IS NULL THEN '{}' ELSE pg_catalog.jsonb_build_object('steps', steps) END
      FROM pgaa.schema_commit AS c;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'this transaction has no schema lease' USING ERRCODE = 'object_not_in_prerequisite_state';
    ELSIF (steps @? '$[*].to' OR steps @? '$[*].dropped') AND coalesce(pgaa.remembered('first_removal'), '') = '' THEN
        PERFORM pgaa.remember('first_removal', own_number::text);
    END IF;
    IF steps IS NOT NULL AND coalesce(pgaa.remembered('first_steps'), '') = '' THEN
        PERFORM pgaa.remember('first_steps', own_number::text);
    END IF;
END
$function$;

-- The same for a statement that changes no table.
CREATE OR REPLACE FUNCTION pgaa.record_change(author name, settings text[], tag text, statement text, rewritten text[]) RETURNS void
    LANGUAGE sql RETURN pgaa.record_steps(author, settings, tag, statement, rewritten, NULL);

-- At the commit. A version (agent/module/src/mesh/schema_version.rs) shows gaps only among a node's newest changes. So a transaction
-- whose changes have become older than that adds one that stands for them.
CREATE OR REPLACE FUNCTION pgaa.restate_overtaken(own uuid, first_number int8) RETURNS void LANGUAGE plpgsql STRICT AS $function$
BEGIN
    IF pg_catalog.pg_sequence_last_value('pgaa.schema_change_number') - first_number >= 500 THEN
        PERFORM pgaa.record_steps(current_user, '{}', 'SELECT', 'SELECT', NULL, pg_catalog.jsonb_build_array(pg_catalog.jsonb_build_object(
                    'stands_for', pg_catalog.range_agg(pg_catalog.int8range(c.number, c.number + 1))::text)))
           FROM pgaa.schema_change AS c
          WHERE c.node = own AND c.number >= first_number AND pg_catalog.pg_xact_commit_timestamp(c.xmin) IS NULL
         HAVING pg_catalog.count(*) > 0;
    END IF;
END
$function$;
