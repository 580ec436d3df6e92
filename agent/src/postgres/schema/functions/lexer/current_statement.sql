-- Finds the statement that fires an event trigger. The sequence pgaa.statement_place keeps the position in the
-- query string across ROLLBACK.

CREATE OR REPLACE FUNCTION pgaa.last_place(sent int8) RETURNS int4 LANGUAGE plpgsql AS $function$
DECLARE
    last int8;
BEGIN
    last := pg_catalog.currval('pgaa.statement_place');
    RETURN CASE WHEN last >> 32 = sent THEN last & 4294967295 ELSE 0 END;
EXCEPTION WHEN object_not_in_prerequisite_state THEN
    RETURN 0;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.statement_in(sent text, run text, tag text) RETURNS text
    LANGUAGE plpgsql AS $function$
DECLARE
    escapes boolean := pg_catalog.current_setting('pgaa.caller_strings') = 'off';
    nested boolean := run IS NULL;
    setting text := CASE WHEN nested THEN 'inner_place' ELSE 'place' END;
    place text[] := pg_catalog.string_to_array(coalesce(pgaa.remembered(setting), ''), '#');
    sent_at int8 := (1000000 * extract(epoch FROM pg_catalog.statement_timestamp()))::int8 & 2147483647;
    encoding name := pg_catalog.getdatabaseencoding();
    bytes bytea;
    ends int4[];
    first int4 := 0;
    statement text;
BEGIN
    -- One statement, perhaps with its semicolon.
    IF pg_catalog.strpos(pg_catalog.rtrim(sent, '; ' || pg_catalog.chr(10)), ';') = 0 THEN
        RETURN sent;
    END IF;
    run := coalesce(run, pg_catalog.md5(sent));
    bytes := pg_catalog.convert_to(sent, encoding);
    IF place[1] = run THEN
        first := place[2]::int4;
        ends := place[3]::int4[];
    ELSE
        ends := pgaa.statement_ends(bytes, escapes) || pg_catalog.length(bytes);
    END IF;
    IF NOT nested THEN
        first := pgaa.last_place(sent_at);
    END IF;
    FOR turn IN 1 .. 2 LOOP
        FOR number IN 1 .. pg_catalog.cardinality(ends) LOOP
            CONTINUE WHEN ends[number] < first;
            statement := pg_catalog.convert_from(
                pg_catalog.substr(bytes, first + 1, ends[number] - first), encoding);
            first := ends[number] + 1;
            IF pgaa.has_tag(statement, tag) THEN
                PERFORM pgaa.remember(setting, pg_catalog.format('%s#%s#%s', run, first, ends));
                IF NOT nested AND NOT pg_catalog.current_setting('transaction_read_only')::boolean THEN
                    PERFORM pg_catalog.setval('pgaa.statement_place'::pg_catalog.regclass, (sent_at << 32) + first);
                END IF;
                RETURN statement;
            END IF;
        END LOOP;
        EXIT WHEN NOT nested;
        first := 0;
    END LOOP;
    RETURN NULL;
END
$function$;

-- The statement that fires the event trigger whose context this is: one of a function, or one that the
-- client has sent. NULL where it can't be told.
CREATE OR REPLACE FUNCTION pgaa.statement_of(context text, tag text) RETURNS text
    LANGUAGE plpgsql AS $function$
DECLARE
    line text := pg_catalog.chr(10);
    -- Behind the first line, which is the event trigger's own function.
    callers text := pg_catalog.substr(context, pg_catalog.strpos(context || line, line) + 1);
    found text[];
BEGIN
    IF pg_catalog.starts_with(callers, 'SQL statement "') THEN
        RETURN pgaa.statement_in(
            pg_catalog.substring(callers, pg_catalog.concat('^SQL statement "(.*?)"(?:', line, '(?:PL/|SQL )|$)')), NULL, tag);
    END IF;
    found := pg_catalog.regexp_match(callers, '^SQL function "([^"]*)" statement ([0-9]+)');
    IF found IS NULL THEN
        RETURN pgaa.statement_in(
            pg_catalog.current_query(), extract(epoch FROM pg_catalog.statement_timestamp())::text, tag);
    END IF;
    -- Nothing tells which one it is of several functions with this name. One of another role may be among them: so the text
    -- must be the same in all.
    RETURN (SELECT CASE WHEN pg_catalog.min(s.statement) = pg_catalog.max(s.statement) THEN pg_catalog.min(s.statement) END
              FROM pg_catalog.pg_proc AS f
              JOIN pg_catalog.pg_language AS l ON l.oid = f.prolang AND l.lanname = 'sql'
             CROSS JOIN LATERAL (
                   SELECT coalesce((pg_catalog.array_agg(w.statement ORDER BY w.place))[found[2]::int4], '')
                     FROM pg_catalog.unnest(pgaa.statements(f.prosrc, false)) WITH ORDINALITY AS w(statement, place)
                    -- PostgreSQL counts no empty ones.
                    WHERE pgaa.first_words(w.statement, false) <> '') AS s(statement)
             WHERE f.proname = found[1]);
END
$function$;
