-- Recognises statements about temporary objects, which are not replicated.

-- Is it a DROP of relations that are all temporary or missing? Applications run DROP TABLE IF EXISTS before they create a
-- temporary table. Without IF EXISTS it waits for the lease: another node may have just created the table.
CREATE OR REPLACE FUNCTION pgaa.drops_nothing_permanent(statement text) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    word text := '(?:[[:alpha:]_][[:alnum:]_$]*|"[^"]+")';
    name text := pg_catalog.format('%s(?:[.]%1$s)?', word);
    names text := (pg_catalog.regexp_match(statement, pg_catalog.format(
        '^%1$s*drop%1$s+(?:table|view|index|sequence)%1$s+if%1$s+exists%1$s+(%2$s(?:%1$s*,%1$s*%2$s)*)'
        '(?:%1$s+cascade|%1$s+restrict)?(?:%1$s|;)*$', '[[:space:]]', name), 'i'))[1];
    relation oid;
BEGIN
    FOR name IN SELECT m.found[1] FROM pg_catalog.regexp_matches(names, name, 'g') AS m(found) LOOP
        relation := pgaa.relation_in(pg_catalog.current_setting('pgaa.caller_path'), pg_catalog.current_setting('pgaa.caller'), name);
        IF relation IS NOT NULL AND NOT EXISTS (
                  SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = relation AND c.relpersistence = 't') THEN
            RETURN false;
        END IF;
    END LOOP;
    RETURN names IS NOT NULL;
END
$function$;

-- Is a statement only about temporary objects, as far as its text tells? They are nobody else's. If it changes a permanent
-- one after all, it waits for the lease at its end.
CREATE OR REPLACE FUNCTION pgaa.is_temporary(tag text, statement text) RETURNS boolean
    LANGUAGE plpgsql AS $function$
DECLARE
    name text;
    relation oid;
BEGIN
    IF statement ~* '^[[:space:]]*create[[:space:]]+((global|local|or[[:space:]]+replace)[[:space:]]+)*temp'
       OR tag = 'SELECT INTO' AND statement ~* '[[:<:]]into[[:space:]]+((global|local)[[:space:]]+)?(temp|temporary)[[:space:]]'
       -- Its first name is in the temporary schema.
       OR statement ILIKE '%pg_temp%' AND statement ~* pg_catalog.replace(
              '^[[:space:]]*[a-z]+#(or#replace#)?[a-z]+#(if#(not#)?exists#)?"?pg_temp"?[.]', '#', '[[:space:]]+')
       OR tag LIKE 'DROP%' AND pgaa.drops_nothing_permanent(statement) THEN
        RETURN true;
    ELSIF pg_catalog.pg_my_temp_schema() = 0 THEN
        RETURN statement IS NULL;
    ELSIF NOT EXISTS (
       -- Its words, and its quoted names.
       SELECT FROM pg_catalog.unnest(pg_catalog.regexp_split_to_array(pg_catalog.lower(statement), '[^[:alnum:]_$]+')
                                     || pg_catalog.string_to_array(statement, '"')) AS w(word)
        WHERE pg_catalog.to_regclass('pg_temp.' || pg_catalog.quote_ident(nullif(w.word, ''))) IS NOT NULL) THEN
        RETURN statement IS NULL;
    END IF;
    -- A permanent table may have the same name.
    name := (pg_catalog.regexp_match(statement, pg_catalog.replace(
        '[[:<:]](?:table|index|sequence|view|on)#(?:if#exists#)?(?:only#)?((?:[[:alnum:]_$.]|"[^"]*")+)', '#', '[[:space:]]+'), 'i'))[1];
    relation := pgaa.relation_in(pg_catalog.current_setting('pgaa.caller_path'), '', name);
    RETURN (SELECT c.relpersistence = 't' FROM pg_catalog.pg_class AS c WHERE c.oid = relation) IS NOT FALSE;
END
$function$;

-- Applications that create temporary tables all the time must hardly notice the event triggers. So begin_change() recognises
-- their usual statements, and all other triggers return at once. If "ignored" is 'check' instead of 'on', they only make sure
-- that no permanent table was concerned.
CREATE OR REPLACE FUNCTION pgaa.ignores_statement() RETURNS boolean LANGUAGE sql
    RETURN (pgaa.remembered('ignored') = 'on') IS TRUE;

-- Is the last word of a DROP TABLE, or the last one before the columns of a CREATE INDEX, the only table? A regular
-- expression for the whole statement would take longer than everything else here.
CREATE OR REPLACE FUNCTION pgaa.ends_with_table(tag text, words text, last text) RETURNS boolean LANGUAGE sql
    RETURN tag IN ('DROP TABLE', 'CREATE INDEX')
       AND pg_catalog.lower(pg_catalog.left(words, -pg_catalog.length(last)) COLLATE "C")
               LIKE ANY ('{"drop table ","drop table if exists ","create % on "}')
       -- That commits before end_change() can refuse it.
       AND words COLLATE "C" NOT ILIKE '%concurrently%'
       AND words COLLATE "C" || ' ' ~ '^(?:[A-Za-z0-9_]+ |"[A-Za-z0-9_]+" )+$';

-- Does this name mean a temporary table for the role? "$user" in the search path is another one here than for the role.
CREATE OR REPLACE FUNCTION pgaa.names_temporary(name text) RETURNS boolean LANGUAGE sql
    RETURN pg_catalog.pg_table_is_visible(pg_catalog.to_regclass('pg_temp.' || name))
       -- CREATE INDEX ON ONLY (t)
       AND name COLLATE "C" NOT ILIKE 'only'
       AND pg_catalog.current_setting('search_path') COLLATE "C" NOT ILIKE '%$user%pg_temp%';

-- Does it mean no relation, not even in the role's own schema?
CREATE OR REPLACE FUNCTION pgaa.names_nothing(name text) RETURNS boolean LANGUAGE sql
    RETURN pg_catalog.to_regclass(name) IS NULL
       AND pg_catalog.to_regclass(pg_catalog.quote_ident(pg_catalog.current_setting('pgaa.caller')) || '.' || name) IS NULL;

-- Is this GRANT or REVOKE about temporary tables? Event triggers are told of no objects.
CREATE OR REPLACE FUNCTION pgaa.grants_temporary(statement text) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    names text := (pg_catalog.regexp_match(statement, pg_catalog.replace(
        '[[:<:]]on#(?:table#|sequence#)?((?:[[:alnum:]_$., ]|"[^"]*")+?)#(?:to|from)[[:>:]]', '#', '[[:space:]]+'), 'i'))[1];
    temporary boolean;
BEGIN
    IF pg_catalog.pg_my_temp_schema() = 0 OR names IS NULL THEN
        RETURN false;
    END IF;
    temporary := (SELECT pg_catalog.bool_or(c.relpersistence = 't')
                    FROM pg_catalog.regexp_matches(names, '((?:[[:alnum:]_$.]|"[^"]*")+)', 'g') AS m(name)
                    JOIN pg_catalog.pg_class AS c
                      ON c.oid = pgaa.relation_in(pg_catalog.current_setting('pgaa.caller_path'),
                                     pg_catalog.current_setting('pgaa.caller'), m.name[1]));
    RETURN temporary IS TRUE;
END
$function$;

-- Does an object belong to a temporary one, or use its type? It goes with that.
CREATE OR REPLACE FUNCTION pgaa.is_of_temporary(class oid, object oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
DECLARE
    temporary oid := pg_catalog.pg_my_temp_schema();
BEGIN
    RETURN EXISTS (
        SELECT FROM pg_catalog.pg_depend AS d
          LEFT JOIN pg_catalog.pg_class AS r
                 ON d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND r.oid = d.refobjid
          LEFT JOIN pg_catalog.pg_type AS t
                 ON d.refclassid = 'pg_catalog.pg_type'::pg_catalog.regclass AND t.oid = d.refobjid
         WHERE d.classid = class AND d.objid = object AND temporary IN (r.relnamespace, t.typnamespace));
END
$function$;
