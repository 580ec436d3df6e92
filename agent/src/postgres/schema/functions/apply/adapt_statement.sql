-- Adapts another node's statement to this one.

-- A statement of another node as this one has to run it. What it drops may be missing here: an invalid index, say.
-- Which values a sequence gives is every node's own business: what a statement says of that is left out.
CREATE OR REPLACE FUNCTION pgaa.change_for_this_node(tag text, statement text) RETURNS text
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
AS $function$
DECLARE
    of_range text := '(restart|set[[:space:]]+(start|minvalue|maxvalue))([[:space:]]+with)?([[:space:]]+[-0-9]+)?'
        '|set[[:space:]]+no[[:space:]]+(min|max)value';
    altered text := '[[:<:]]alter[[:space:]]+(?:column[[:space:]]+)?(?!(?:table|column)[[:space:]])(?:"[^"]+"|[^[:space:],;"]+)';
    -- What else may be set of an identity column.
    other text := '(?:[[:space:]]+set[[:space:]]+(?:generated[[:space:]]+(?:always|by[[:space:]]+default)'
        '|(?:increment|cache)(?:[[:space:]]+by)?[[:space:]]+[-0-9]+|(?:no[[:space:]]+)?cycle))*';
    changed text;
BEGIN
    IF tag ~ '^DROP ' AND tag <> 'DROP OWNED' THEN
        RETURN pg_catalog.regexp_replace(statement,
            '([[:<:]]' || pg_catalog.replace(tag, ' ', '[[:space:]]+') || ')[[:space:]]+(?![[:space:]]|if[[:space:]])',
            '\1 IF EXISTS ', 'i');
    ELSIF tag = 'ALTER TABLE' THEN
        statement := pg_catalog.regexp_replace(statement,
            '([[:<:]]drop[[:space:]]+(constraint|column))[[:space:]]+(?![[:space:]]|if[[:space:]])', '\1 IF EXISTS ', 'gi');
        LOOP
            changed := pg_catalog.regexp_replace(statement,
                '(' || altered || other || ')([[:space:]]+(' || of_range || '))+', '\1', 'gi');
            EXIT WHEN changed = statement;
            -- Something has to stay that may be done to a column.
            statement := pg_catalog.regexp_replace(changed,
                '(' || altered || ')(?=[[:space:]]*(,|;|$))', '\1 SET STATISTICS -1', 'gi');
        END LOOP;
        RETURN statement;
    ELSIF tag <> 'ALTER SEQUENCE' OR statement !~* '[[:<:]](restart|start|minvalue|maxvalue|as)[[:>:]]'
          OR statement ~* '[[:<:]](rename|owner)[[:space:]]+to[[:>:]]|[[:<:]]set[[:space:]]+(schema|(un)?logged)[[:>:]]' THEN
        RETURN statement;
    END IF;
    -- The names of the sequence and of its column stay as they are.
    statement := pg_catalog.rtrim(pg_catalog.regexp_replace(statement,
        '(^[[:space:]]*alter[[:space:]]+sequence[[:space:]]+(?:if[[:space:]]+exists[[:space:]]+)?[^[:space:]]+'
        '|[[:<:]]owned[[:space:]]+by[[:space:]]+[^[:space:]]+)|[[:<:]](restart|start|minvalue|maxvalue)([[:space:]]+with)?([[:space:]]+[-0-9]+)?'
        '|[[:<:]]no[[:space:]]+(min|max)value', '\1 ', 'gi'), '; ' || pg_catalog.chr(10));
    RETURN statement
        || CASE WHEN statement ~* '[[:<:]]cycle[[:>:]]' THEN '' ELSE ' NO CYCLE' END;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.for_this_node(tag text, statement text, escapes boolean) RETURNS text
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    -- Others stay as they are, and may be long: rows, for example.
    IF tag !~ '^(ALTER|DROP) ' OR tag = 'ALTER TABLE' AND statement !~* 'drop|start|value' THEN
        RETURN statement;
    END IF;
    RETURN (SELECT pgaa.unmask(pgaa.change_for_this_node(tag, m.masked), m.parts) FROM pgaa.mask(statement, escapes) AS m);
END
$function$;

-- Is this statement about a sequence that has no range of this node? Then it is the same on all nodes.
CREATE OR REPLACE FUNCTION pgaa.alters_plain_sequence(statement text, path text, role text) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    altered oid := pgaa.relation_in(path, role, (pg_catalog.regexp_match(statement,
        '^[[:space:]]*alter[[:space:]]+sequence[[:space:]]+(?:if[[:space:]]+exists[[:space:]]+)?'
        '((?:[[:alnum:]_$.]|"[^"]*")+)', 'i'))[1]);
BEGIN
    RETURN EXISTS (
        SELECT FROM pg_catalog.pg_sequence AS q
         WHERE q.seqrelid = altered
           AND greatest(q.seqmax, 0) - greatest(q.seqmin, 0) NOT IN (254, 16777214, 70368744177662));
END
$function$;

-- Fills materialized views that a statement reads. REFRESH stays on the node where it was run, and may never have
-- been run here.
CREATE OR REPLACE FUNCTION pgaa.fill_views(statement text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    empty record;
BEGIN
    FOR empty IN
        SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name, pg_catalog.pg_get_userbyid(c.relowner) AS owner
          FROM pg_catalog.pg_class AS c
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
         WHERE c.relkind = 'm' AND NOT c.relispopulated
           AND pg_catalog.strpos(pg_catalog.lower(statement), pg_catalog.lower(c.relname)) > 0
         ORDER BY c.oid
    LOOP
        PERFORM FROM pgaa.run_as(empty.owner, NULL, 'REFRESH MATERIALIZED VIEW ' || empty.name, NULL, NULL, NULL);
    END LOOP;
END
$function$;

-- DROP OWNED without the roles that are not here any more; NULL if none is left.
CREATE OR REPLACE FUNCTION pgaa.drop_owned_here(statement text) RETURNS text LANGUAGE plpgsql STABLE AS $function$
DECLARE
    parts text[] := pg_catalog.regexp_match(statement, '[[:<:]]owned[[:space:]]+by[[:space:]]+(.*?)([[:space:]]+(?:cascade|restrict))?[[:space:];]*$', 'i');
BEGIN
    RETURN (SELECT pg_catalog.concat('DROP OWNED BY ', pg_catalog.string_agg(m.name[1], ', '), parts[2])
              FROM pg_catalog.regexp_matches(parts[1], '("(?:[^"]|"")*"|[^[:space:],"]+)', 'g') AS m(name)
             WHERE pg_catalog.lower(m.name[1]) IN ('current_user', 'current_role') OR pg_catalog.to_regrole(m.name[1]) IS NOT NULL
            HAVING pg_catalog.count(*) > 0);
END
$function$;

-- A role was dropped on one node, and another one did not know that yet when it ran this statement as the role, or named the
-- role in it. Creates such roles again, without LOGIN. `error` names one. Returns whether there were any.
CREATE OR REPLACE FUNCTION pgaa.revive_roles(change pgaa.schema_change, error text) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    name text;
    revived boolean := false;
BEGIN
    FOR name IN
        SELECT e.name FROM pgaa.role_ends() AS e
         WHERE pg_catalog.strpos(error, e.name) > 0
           AND (e.name = change.author OR pg_catalog.strpos(change.statement, e.name) > 0)
           AND NOT EXISTS (SELECT FROM pg_catalog.pg_roles AS r WHERE r.rolname = e.name)
    LOOP
        EXECUTE pg_catalog.format('CREATE ROLE %I', name);
        revived := true;
    END LOOP;
    RETURN revived;
END
$function$;
