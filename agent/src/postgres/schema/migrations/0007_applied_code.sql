-- Migration 7: what pglogical's apply workers would run as superuser is refused to ordinary roles when
-- they define it. Runs once, in a transaction.

-- Notes who changes the schema: the event triggers behind this one run as their owner, and can't tell. They fire in the
-- order of their names, and nothing of the role's runs between these.
--
-- Functions that run around each statement have no settings of their own, because these take time. So all that they use
-- is named with its schema, types too: a temporary domain could be called text. An assignment is faster than PERFORM.
CREATE FUNCTION pgaa.note_caller() RETURNS event_trigger LANGUAGE plpgsql AS $function$
DECLARE
    noted pg_catalog.text;
BEGIN
    noted := pg_catalog.set_config('pgaa.caller', current_user, true);
END
$function$;

-- 1 with security.trust_table_owners: nothing is refused then. The agent sets it.
CREATE SEQUENCE pgaa.trust_table_owners MINVALUE 0;
CREATE FUNCTION pgaa.trusts_table_owners() RETURNS boolean LANGUAGE sql
    RETURN (pg_catalog.pg_sequence_last_value('pgaa.trust_table_owners') = 1) IS TRUE;

-- After each statement: see end_change().
CREATE FUNCTION pgaa.refuse_untrusted_code() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    -- It reads four catalogues for a few objects: by their indexes, not by hashing all of each.
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    tables oid[];
    types oid[];
    functions boolean;
    found record;
BEGIN
    IF pgaa.trusts_table_owners() THEN
        RETURN;
    END IF;
    -- An index and statistics stand for their table, a cast for its source. Temporary tables are never replicated.
    SELECT pg_catalog.array_agg(coalesce(x.indrelid, r.oid, s.stxrelid)) FILTER (WHERE r.relpersistence <> 't' OR s.oid IS NOT NULL),
           pg_catalog.array_agg(coalesce(k.castsource, c.objid)) FILTER (
               WHERE k.oid IS NOT NULL OR c.classid = 'pg_catalog.pg_type'::pg_catalog.regclass),
           pg_catalog.bool_or(c.classid = 'pg_catalog.pg_proc'::pg_catalog.regclass)
      INTO tables, types, functions
      FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
      LEFT JOIN pg_catalog.pg_class AS r
             ON r.oid = c.objid AND c.classid = 'pg_catalog.pg_class'::pg_catalog.regclass
      LEFT JOIN pg_catalog.pg_index AS x ON x.indexrelid = r.oid
      LEFT JOIN pg_catalog.pg_statistic_ext AS s
             ON s.oid = c.objid AND c.classid = 'pg_catalog.pg_statistic_ext'::pg_catalog.regclass
      LEFT JOIN pg_catalog.pg_cast AS k
             ON k.oid = c.objid AND c.classid = 'pg_catalog.pg_cast'::pg_catalog.regclass
     -- A permanent table can have a column of a temporary type.
     WHERE c.schema_name IS DISTINCT FROM 'pg_temp' OR c.classid = 'pg_catalog.pg_type'::pg_catalog.regclass;
    IF tables IS NULL AND types IS NULL AND functions IS NOT TRUE
       OR (SELECT r.rolsuper FROM pg_catalog.pg_roles AS r
            WHERE r.rolname = pg_catalog.current_setting('pgaa.caller')) THEN
        RETURN;
    END IF;
    IF functions THEN
        -- refuse_untrusted_index() waits for it.
        LOCK TABLE pgaa.code_lock IN ROW EXCLUSIVE MODE;
    ELSIF types IS NULL AND NOT pgaa.have_code(tables) THEN
        RETURN;
    END IF;
    -- What this transaction has written is no older than itself.
    FOR found IN
        SELECT a.class, a.id, a.function, w.why
          FROM pgaa.applied_code(tables, types) AS a
         CROSS JOIN LATERAL pgaa.why_untrusted(a.function) AS w(why)
         WHERE pg_catalog.age(a.written_by) <= 0 AND w.why IS NOT NULL
    LOOP
        RAISE EXCEPTION USING
            ERRCODE = 'insufficient_privilege',
            MESSAGE = pg_catalog.format('%s calls %s, which %s',
                pg_catalog.pg_describe_object(found.class, found.id, 0),
                found.function::pg_catalog.regprocedure, found.why),
            DETAIL = 'Replication runs it as superuser on the other nodes.',
            HINT = CASE WHEN found.function < 16384 THEN 'Write it without this function.'
                ELSE pg_catalog.format('Have a superuser vouch for the function: ALTER FUNCTION %1$s '
                    'OWNER TO %2$I; ALTER FUNCTION %1$s SET search_path = pg_catalog, public. Or set '
                    'security.trust_table_owners = true for pgaa-agent on every node.',
                    found.function::pg_catalog.regprocedure, current_user) END;
    END LOOP;
END
$function$;

-- CREATE INDEX CONCURRENTLY commits before its end: an index that refuse_untrusted_code() refuses is there, and
-- apply workers evaluate its expressions. So it is refused before it begins if it may call a function of a
-- role: one that it names, or one behind an operator that it uses, or behind any cast. Nobody makes one
-- between the check and the commit.
CREATE TABLE pgaa.code_lock ();
CREATE FUNCTION pgaa.refuse_untrusted_index() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    escapes boolean := pg_catalog.current_setting('standard_conforming_strings') = 'off';
    statement text := pgaa.without_comments(pg_catalog.current_query(), escapes);
    -- Names in it are as PostgreSQL has them, but for capital letters.
    plain text := pg_catalog.replace(pg_catalog.lower(statement), '""', '"');
    culprit oid;
BEGIN
    -- It is always sent by itself. Is it a plain list of columns? Strings could hide an expression.
    IF pgaa.trusts_table_owners() OR statement !~* 'concurrently'
       OR pgaa.first_words(statement, escapes) !~ '^CREATE (UNIQUE )?INDEX CONCURRENTLY'
       OR statement !~ '[''$]'
          AND pg_catalog.regexp_replace(statement, '"[^"]*"', 'name', 'g')
              !~* '[(][^()]*[(]|[[:<:]]where[[:>:]]'
       OR (SELECT r.rolsuper FROM pg_catalog.pg_roles AS r
            WHERE r.rolname = coalesce(nullif(pg_catalog.current_setting('role'), 'none'), session_user)) THEN
        RETURN;
    END IF;
    LOCK TABLE pgaa.code_lock IN SHARE MODE;
    SELECT f.oid INTO culprit FROM pg_catalog.pg_proc AS f
     WHERE f.oid >= 16384 AND f.provolatile = 'i' AND f.prokind = 'f'
       -- U&"..." hides a name.
       AND (plain ~ 'u&"' OR pg_catalog.strpos(plain, pg_catalog.lower(f.proname)) > 0
            OR EXISTS (SELECT FROM pg_catalog.pg_cast AS k WHERE k.castfunc = f.oid)
            -- IN, LIKE, BETWEEN and the like stand for the first ones.
            OR EXISTS (SELECT FROM pg_catalog.pg_operator AS o
                        WHERE o.oprcode = f.oid
                          AND (o.oprname ~ '^([<>]?=|[<>]|<>|!?~~?[*]?)$'
                               OR pg_catalog.strpos(statement, o.oprname) > 0)))
       AND pgaa.why_untrusted(f.oid) IS NOT NULL
     LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION USING
            ERRCODE = 'insufficient_privilege',
            MESSAGE = pg_catalog.format('this index can''t be created concurrently: it may call %s, which %s',
                culprit::pg_catalog.regprocedure, pgaa.why_untrusted(culprit)),
            DETAIL = 'Replication would run it as superuser, before the index is checked.',
            HINT = 'Leave out CONCURRENTLY, or let a superuser create the index.';
    END IF;
END
$function$;

CREATE EVENT TRIGGER pgaa_caller ON ddl_command_start
    WHEN TAG IN ('ALTER TABLE', 'ALTER SEQUENCE', 'DROP TABLE', 'DROP VIEW', 'DROP INDEX', 'DROP SEQUENCE')
    EXECUTE FUNCTION pgaa.note_caller()
