-- Migration 7: what pglogical's apply workers would run as superuser is refused to ordinary roles when
-- they define it. Runs once, in a transaction.
--
-- These functions run for every role that changes the schema, with the settings of that role. So they
-- set what they depend on, name everything in full, and contain no backslash, whose meaning depends on
-- standard_conforming_strings. Planning would cost ten times what they take: plans are generic, and
-- shaped for the few tables of one statement.

-- The functions that apply workers run for these tables and types, but for built-in ones that only compute
-- a value, with the place that calls them. They are found by their numbers in the stored expressions,
-- because built-in functions leave no trace in pg_depend.
CREATE FUNCTION pgaa.applied_code(tables oid[], types oid[])
    RETURNS TABLE (class regclass, id oid, owner oid, written_by xid, function oid)
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
    SET plan_cache_mode = force_generic_plan
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off
    SET max_parallel_workers_per_gather = 0 SET jit = off
AS $function$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH expression AS (
        SELECT 'pg_catalog.pg_constraint'::pg_catalog.regclass AS class, c.oid AS id,
               r.relowner AS owner, c.xmin AS written_by, c.conbin::pg_catalog.text AS tree
          FROM pg_catalog.pg_constraint AS c
          JOIN pg_catalog.pg_class AS r ON r.oid = c.conrelid
         WHERE c.conrelid = ANY (tables) AND c.contype = 'c'
        UNION ALL
        SELECT 'pg_catalog.pg_type'::pg_catalog.regclass, t.oid, t.typowner, c.xmin,
               c.conbin::pg_catalog.text
          FROM pg_catalog.pg_constraint AS c
          JOIN pg_catalog.pg_type AS t ON t.oid = c.contypid
         WHERE c.contypid = ANY (types)
        UNION ALL
        -- The workers fill the columns that the other node lacks.
        SELECT 'pg_catalog.pg_attrdef'::pg_catalog.regclass, d.oid, r.relowner, d.xmin,
               d.adbin::pg_catalog.text
          FROM pg_catalog.pg_attrdef AS d
          JOIN pg_catalog.pg_class AS r ON r.oid = d.adrelid
         WHERE d.adrelid = ANY (tables)
        UNION ALL
        SELECT 'pg_catalog.pg_type'::pg_catalog.regclass, t.oid, t.typowner, t.xmin,
               t.typdefaultbin::pg_catalog.text
          FROM pg_catalog.pg_type AS t
         WHERE t.oid = ANY (types) AND t.typdefaultbin IS NOT NULL
        UNION ALL
        SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, x.indexrelid, r.relowner, x.xmin,
               pg_catalog.concat(x.indexprs, x.indpred)
          FROM pg_catalog.pg_index AS x
          JOIN pg_catalog.pg_class AS r ON r.oid = x.indrelid
         WHERE x.indrelid = ANY (tables) AND (x.indexprs IS NOT NULL OR x.indpred IS NOT NULL)
        UNION ALL
        -- The planner evaluates them, also for queries of the agent and of its event triggers.
        SELECT 'pg_catalog.pg_statistic_ext'::pg_catalog.regclass, s.oid, s.stxowner, s.xmin,
               s.stxexprs::pg_catalog.text
          FROM pg_catalog.pg_statistic_ext AS s
         WHERE s.stxrelid = ANY (tables) AND s.stxexprs IS NOT NULL
        UNION ALL
        SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, p.partrelid, r.relowner, p.xmin,
               p.partexprs::pg_catalog.text
          FROM pg_catalog.pg_partitioned_table AS p
          JOIN pg_catalog.pg_class AS r ON r.oid = p.partrelid
         WHERE p.partrelid = ANY (tables) AND p.partexprs IS NOT NULL
        UNION ALL
        -- The function of a trigger is added as expressions have theirs. Partitions have copies, which fire by themselves.
        SELECT 'pg_catalog.pg_trigger'::pg_catalog.regclass, t.oid, r.relowner, t.xmin,
               pg_catalog.format(':funcid %s %s', t.tgfoid, t.tgqual)
          FROM pg_catalog.pg_trigger AS t
          JOIN pg_catalog.pg_class AS r ON r.oid = t.tgrelid
         WHERE t.tgrelid = ANY (tables) AND t.tgenabled IN ('A', 'R') AND NOT t.tgisinternal
           AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger AS p WHERE p.oid = t.tgparentid AND p.tgenabled IN ('A', 'R'))
        UNION ALL
        SELECT 'pg_catalog.pg_rewrite'::pg_catalog.regclass, w.oid, r.relowner, w.xmin,
               pg_catalog.concat(w.ev_qual, w.ev_action)
          FROM pg_catalog.pg_rewrite AS w
          JOIN pg_catalog.pg_class AS r ON r.oid = w.ev_class
         WHERE w.ev_class = ANY (tables) AND w.ev_enabled IN ('A', 'R')
        UNION ALL
        -- GiST indexes call it.
        SELECT 'pg_catalog.pg_type'::pg_catalog.regclass, t.oid, t.typowner, g.xmin,
               pg_catalog.format(':funcid %s', g.rngsubdiff::pg_catalog.oid)
          FROM pg_catalog.pg_range AS g
          JOIN pg_catalog.pg_type AS t ON t.oid = g.rngtypid
         WHERE g.rngtypid = ANY (types)
        UNION ALL
        -- to_jsonb() and its relatives look for such a cast, and call it.
        SELECT 'pg_catalog.pg_cast'::pg_catalog.regclass, c.oid, t.typowner, c.xmin,
               pg_catalog.format(':funcid %s', c.castfunc)
          FROM pg_catalog.pg_cast AS c
          JOIN pg_catalog.pg_type AS t ON t.oid = c.castsource
         WHERE c.castsource = ANY (types) AND c.casttarget = 'pg_catalog.json'::pg_catalog.regtype
    )
    SELECT e.class, e.id, e.owner, e.written_by, f.oid
      FROM expression AS e
     CROSS JOIN LATERAL pg_catalog.regexp_matches(e.tree,
               ':(funcid|opno|opnos) ([(]o )?([0-9 ]+)', 'g') AS m(found)
     CROSS JOIN LATERAL pg_catalog.unnest(pg_catalog.string_to_array(
               pg_catalog.btrim(m.found[3]), ' ')) AS n(number)
      LEFT JOIN pg_catalog.pg_operator AS o
             ON m.found[1] <> 'funcid' AND o.oid = n.number::pg_catalog.oid
      JOIN pg_catalog.pg_proc AS f
             ON f.oid = coalesce(o.oprcode::pg_catalog.oid, n.number::pg_catalog.oid)
     WHERE f.oid >= 16384
        -- These run queries.
        OR f.proname ~ '_to_xml(_|schema|$)'
        OR f.proacl IS NOT NULL AND NOT pg_catalog.has_function_privilege('public', f.oid, 'EXECUTE')
        OR f.provolatile = 'v' AND f.proname NOT IN (
           'clock_timestamp', 'currval', 'gen_random_uuid', 'lastval', 'nextval', 'random',
           'random_normal', 'timeofday', 'uuidv4', 'uuidv7');
END
$function$;

-- May applied_code() find anything in these tables that this transaction has written? That takes longer than this, and most
-- tables have nothing but operators and functions of PostgreSQL that compute a value.
CREATE FUNCTION pgaa.have_code(tables oid[]) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
DECLARE
    written text;
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_class AS c
                WHERE c.oid = ANY (tables)
                  AND (c.relhasrules OR c.relkind = 'p'
                       OR c.relhastriggers AND EXISTS (
                          SELECT FROM pg_catalog.pg_trigger AS t
                           WHERE t.tgrelid = c.oid AND t.tgenabled IN ('A', 'R') AND NOT t.tgisinternal))) THEN
        RETURN true;
    END IF;
    written := (SELECT pg_catalog.string_agg(e.tree, ' ')
                  FROM (SELECT d.adbin::text AS tree
                          FROM pg_catalog.pg_attrdef AS d
                         WHERE d.adrelid = ANY (tables) AND pg_catalog.age(d.xmin) <= 0
                         UNION ALL
                        SELECT c.conbin::text
                          FROM pg_catalog.pg_constraint AS c
                         WHERE c.conrelid = ANY (tables) AND c.conbin IS NOT NULL AND pg_catalog.age(c.xmin) <= 0
                         UNION ALL
                        SELECT pg_catalog.concat(x.indexprs, x.indpred)
                          FROM pg_catalog.pg_index AS x
                         WHERE x.indrelid = ANY (tables) AND pg_catalog.age(x.xmin) <= 0
                         UNION ALL
                        SELECT s.stxexprs::text
                          FROM pg_catalog.pg_statistic_ext AS s
                         WHERE s.stxrelid = ANY (tables) AND pg_catalog.age(s.xmin) <= 0) AS e);
    -- nextval() and now() are in most of them.
    IF written IS NULL OR written !~ ':(funcid (?!1574 |1299 )|opno)' THEN
        RETURN false;
    END IF;
    RETURN written ~ ':opnos' OR EXISTS (
        SELECT FROM pg_catalog.regexp_matches(written, ':(?:funcid|opfuncid) ([0-9]+)', 'g') AS m(found)
          LEFT JOIN pg_catalog.pg_proc AS f
            ON f.oid = m.found[1]::oid AND f.oid < 16384 AND f.proacl IS NULL
           AND (f.provolatile <> 'v' OR f.proname = 'nextval') AND f.proname !~ '_to_xml(_|schema|$)'
         WHERE f.oid IS NULL);
END
$function$;

-- Why a function that applied_code() returns must not run as superuser; NULL where it may.
CREATE FUNCTION pgaa.why_untrusted(function oid) RETURNS text
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT CASE WHEN NOT o.rolsuper
            THEN pg_catalog.format('belongs to the role %I', o.rolname)
            WHEN f.oid < 16384
            THEN 'does more than compute a value'
            WHEN e.oid IS NOT NULL AND f.provolatile = 'v' AND NOT EXISTS (
                 SELECT FROM pg_catalog.pg_available_extension_versions AS a
                  WHERE a.name = e.extname AND a.version = e.extversion AND a.trusted)
            THEN 'is volatile, and its extension is not trusted'
            -- Superusers own many functions that run whatever text they get. Who sets the path of
            -- one has thought of others who call it. PostgreSQL makes the constructors of range types.
            WHEN e.oid IS NULL AND f.prosrc !~ '^(multi)?range_constructor[0-3]$' AND NOT EXISTS (
                 SELECT FROM pg_catalog.unnest(f.proconfig) AS s(setting)
                  WHERE pg_catalog.starts_with(s.setting, 'search_path='))
            THEN 'has no search_path of its own'
       END
  FROM pg_catalog.pg_proc AS f
  JOIN pg_catalog.pg_roles AS o ON o.oid = f.proowner
  LEFT JOIN pg_catalog.pg_depend AS d
         ON d.classid = 'pg_catalog.pg_proc'::pg_catalog.regclass AND d.objid = f.oid AND d.deptype = 'e'
  LEFT JOIN pg_catalog.pg_extension AS e ON e.oid = d.refobjid
 WHERE f.oid = function
$function$;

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
