-- Splits a query string into statements. It works on bytes: a character of a long text would be counted from its
-- beginning each time.

-- The first place of `wanted` in a text, from `first` on; the text's length where there is none.
CREATE OR REPLACE FUNCTION pgaa.place_of(wanted bytea, query bytea, first int4) RETURNS int4
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    size int4 := pg_catalog.length(query);
    width int4 := 256;
    found int4;
BEGIN
    WHILE first < size LOOP
        found := pg_catalog.position(
            pg_catalog.substr(query, first + 1, width + pg_catalog.length(wanted) - 1), wanted);
        IF found > 0 THEN
            RETURN first + found - 1;
        END IF;
        first := first + width;
        width := width * 2;
    END LOOP;
    RETURN size;
END
$function$;

-- Does a name, a keyword or a number go on at this place?
CREATE OR REPLACE FUNCTION pgaa.in_word(query bytea, place int4) RETURNS boolean
    LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT place >= 0 AND place < pg_catalog.length(query)
   AND (pg_catalog.get_byte(query, place) >= 128
        OR pg_catalog.chr(greatest(pg_catalog.get_byte(query, place), 1)) ~ '[A-Za-z0-9_$]')
$function$;

-- The last byte of what begins at a place: a string, a quoted name, a comment, or this one byte.
-- With `escapes` a backslash escapes in every string.
CREATE OR REPLACE FUNCTION pgaa.token_end(query bytea, place int4, escapes boolean) RETURNS int4
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    byte int4 := pg_catalog.get_byte(query, place);
    two text := pg_catalog.encode(pg_catalog.substr(query, place + 1, 2), 'hex');
    quote bytea := pg_catalog.decode('27', 'hex');
    tag bytea;
    level int4 := 1;
    size int4 := pg_catalog.length(query);
BEGIN
    IF byte = 39 THEN
        IF NOT escapes AND (place = 0 OR pg_catalog.get_byte(query, place - 1) NOT IN (69, 101)
                            OR pgaa.in_word(query, place - 2)) THEN
            -- A doubled quote is the end of one string and the beginning of the next.
            RETURN pgaa.place_of(quote, query, place + 1);
        END IF;
        LOOP
            place := place + 1;
            EXIT WHEN place >= size;
            byte := pg_catalog.get_byte(query, place);
            IF byte = 92 OR byte = 39 AND pg_catalog.substr(query, place + 2, 1) = quote THEN
                place := place + 1;
            ELSIF byte = 39 THEN
                EXIT;
            END IF;
        END LOOP;
        RETURN place;
    ELSIF byte = 34 THEN
        RETURN pgaa.place_of(pg_catalog.decode('22', 'hex'), query, place + 1);
    ELSIF two = '2d2d' THEN
        RETURN pgaa.place_of(pg_catalog.decode('0a', 'hex'), query, place + 2);
    ELSIF two = '2f2a' THEN
        -- These contain one another.
        place := place + 2;
        WHILE level > 0 AND place < size LOOP
            two := pg_catalog.encode(pg_catalog.substr(query, place + 1, 2), 'hex');
            level := level + CASE two WHEN '2f2a' THEN 1 WHEN '2a2f' THEN -1 ELSE 0 END;
            place := place + CASE WHEN two IN ('2f2a', '2a2f') THEN 2 ELSE 1 END;
        END LOOP;
        RETURN place - 1;
    ELSIF byte = 36 AND NOT pgaa.in_word(query, place - 1) THEN
        tag := pg_catalog.substr(query, place + 1,
            pgaa.place_of(pg_catalog.decode('24', 'hex'), query, place + 1) - place + 1);
        IF pg_catalog.encode(tag, 'escape') ~ '^[$]([^0-9$[:space:][:punct:]]|_)?([^$[:space:][:punct:]]|_)*[$]$'
           OR pg_catalog.length(tag) < 200
              AND pg_catalog.convert_from(tag, pg_catalog.getdatabaseencoding())
                  ~ '^[$]([^0-9$[:space:][:punct:]]|_)?([^$[:space:][:punct:]]|_)*[$]$' THEN
            RETURN pgaa.place_of(tag, query, place + pg_catalog.length(tag)) + pg_catalog.length(tag) - 1;
        END IF;
    END IF;
    RETURN place;
END
$function$;

-- Where the statements of a text end: the places of their semicolons, from 0.
CREATE OR REPLACE FUNCTION pgaa.statement_ends(query bytea, escapes boolean) RETURNS int4[]
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    ends int4[] := '{}';
    size int4 := pg_catalog.length(query);
    -- The body of a function BEGIN ATOMIC ... END has semicolons of its own.
    atomic boolean := pg_catalog.encode(query, 'escape') ~* 'begin[[:space:]]+atomic';
    place int4 := 0;
    byte int4;
    nested int4 := 0;
    blocks int4 := 0;
    word text;
BEGIN
    WHILE place < size LOOP
        byte := pg_catalog.get_byte(query, place);
        IF byte IN (34, 36, 39, 45, 47) THEN
            place := pgaa.token_end(query, place, escapes);
        ELSIF byte = 59 THEN
            IF nested = 0 AND blocks = 0 THEN
                ends := ends || place;
            END IF;
        -- CREATE RULE ... DO (a; b)
        ELSIF byte = 40 THEN
            nested := nested + 1;
        ELSIF byte = 41 THEN
            nested := nested - 1;
        ELSIF atomic AND byte IN (66, 67, 69, 98, 99, 101) AND NOT pgaa.in_word(query, place - 1) THEN
            word := pg_catalog.lower(pg_catalog.encode(pg_catalog.substr(query, place + 1, 40), 'escape'));
            IF word ~ '^begin[[:space:]]+atomic' OR blocks > 0 AND word ~ '^case[^a-z0-9_$]' THEN
                blocks := blocks + 1;
            ELSIF blocks > 0 AND word ~ '^end($|[^a-z0-9_$])' THEN
                blocks := blocks - 1;
            END IF;
        END IF;
        place := place + 1;
    END LOOP;
    RETURN ends;
END
$function$;

-- The statements of a text. Empty ones, and comments behind the last, count as well.
CREATE OR REPLACE FUNCTION pgaa.statements(query text, escapes boolean) RETURNS text[]
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    encoding name := pg_catalog.getdatabaseencoding();
    bytes bytea := pg_catalog.convert_to(query, encoding);
    found text[] := '{}';
    first int4 := 0;
    last int4;
BEGIN
    FOREACH last IN ARRAY pgaa.statement_ends(bytes, escapes) || pg_catalog.length(bytes) LOOP
        found := found
            || pg_catalog.convert_from(pg_catalog.substr(bytes, first + 1, last - first), encoding);
        first := last + 1;
    END LOOP;
    RETURN found;
END
$function$;

-- A statement without comments, in which short ones stand for its strings and quoted names (`parts`): so regular
-- expressions meet nothing but keywords and plain names.
CREATE OR REPLACE FUNCTION pgaa.mask(statement text, escapes boolean, OUT masked text, OUT parts text[])
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    encoding name := pg_catalog.getdatabaseencoding();
    bytes bytea := pg_catalog.convert_to(statement, encoding);
    size int4 := pg_catalog.length(bytes);
    mark text := pg_catalog.chr(1);
    quote text := pg_catalog.chr(39);
    first int4 := 0;
    place int4 := 0;
    byte int4;
    last int4;
    part text;
BEGIN
    masked := '';
    parts := '{}';
    IF statement !~ '[''"$]|--|/[*]' THEN
        masked := statement;
        RETURN;
    END IF;
    WHILE place < size LOOP
        byte := pg_catalog.get_byte(bytes, place);
        IF byte IN (34, 36, 39, 45, 47) THEN
            last := least(pgaa.token_end(bytes, place, escapes), size - 1);
            IF last > place THEN
                part := pg_catalog.convert_from(pg_catalog.substr(bytes, place + 1, last - place + 1), encoding);
                masked := masked || pg_catalog.convert_from(pg_catalog.substr(bytes, first + 1, place - first), encoding)
                    || CASE WHEN byte IN (45, 47) THEN ' '
                            WHEN byte = 34 THEN pg_catalog.concat('"', mark, pg_catalog.cardinality(parts) + 1, mark, '"')
                            ELSE pg_catalog.concat(quote, mark, pg_catalog.cardinality(parts) + 1, mark, quote) END;
                IF byte NOT IN (45, 47) THEN
                    parts := parts || part;
                END IF;
                first := last + 1;
                place := last;
            END IF;
        END IF;
        place := place + 1;
    END LOOP;
    masked := masked || pg_catalog.convert_from(pg_catalog.substr(bytes, first + 1), encoding);
END
$function$;

-- Puts the strings and names back.
CREATE OR REPLACE FUNCTION pgaa.unmask(masked text, parts text[]) RETURNS text
    LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT pg_catalog.string_agg(CASE WHEN p.place % 2 = 0 THEN parts[p.piece::int4] ELSE p.piece END, '' ORDER BY p.place)
  FROM pg_catalog.regexp_split_to_table(masked, pg_catalog.replace('[''"]#|#[''"]', '#', pg_catalog.chr(1)))
       WITH ORDINALITY AS p(piece, place)
$function$;

CREATE OR REPLACE FUNCTION pgaa.without_comments(statement text, escapes boolean) RETURNS text
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN CASE WHEN statement ~ '--|/[*]' THEN (SELECT pgaa.unmask(m.masked, m.parts) FROM pgaa.mask(statement, escapes) AS m)
                ELSE statement END;
END
$function$;

-- The first words of a text, in capital letters and without comments.
CREATE OR REPLACE FUNCTION pgaa.first_words(query text, escapes boolean) RETURNS text
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    bytes bytea := pg_catalog.convert_to(query, pg_catalog.getdatabaseencoding());
    place int4 := 0;
    last int4;
    found text := '';
BEGIN
    WHILE place < pg_catalog.length(bytes) AND pg_catalog.length(found) < 100 LOOP
        last := CASE WHEN pg_catalog.get_byte(bytes, place) IN (45, 47) THEN pgaa.token_end(bytes, place, escapes) ELSE place END;
        found := pg_catalog.ltrim(found || CASE
            WHEN last > place OR pg_catalog.get_byte(bytes, place) IN (9, 10, 11, 12, 13) THEN ' '
            WHEN pg_catalog.get_byte(bytes, place) BETWEEN 1 AND 127 THEN pg_catalog.chr(pg_catalog.get_byte(bytes, place))
            ELSE '?' END, ' ;');
        place := last + 1;
    END LOOP;
    RETURN pg_catalog.upper(pg_catalog.regexp_replace(found, ' +', ' ', 'g'));
END
$function$;

-- Can this statement fire an event trigger with this command tag?
CREATE OR REPLACE FUNCTION pgaa.has_tag(statement text, tag text) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    skipped text := pg_catalog.replace(
        '^([[:space:]]+|--[^#]*#|/[*]([^*/]|[*]+[^*/]|/+[^*/])*[*]+/)+', '#', pg_catalog.chr(10));
    head text := pg_catalog.upper(pg_catalog.btrim(pg_catalog.regexp_replace(
        (SELECT m.masked FROM pgaa.mask(pg_catalog.left(pg_catalog.regexp_replace(statement, skipped, ''),
                                  CASE WHEN tag ~ '^(CREATE TABLE AS|SELECT INTO|GRANT|REVOKE)$' THEN 4000 ELSE 500 END),
                                  false) AS m), '[[:space:]]+', ' ', 'g')));
BEGIN
    head := pg_catalog.regexp_replace(head, '^CREATE ((OR REPLACE|UNIQUE|UNLOGGED|GLOBAL|LOCAL|TEMP|'
        'TEMPORARY|RECURSIVE|TRUSTED|PROCEDURAL|CONSTRAINT|DEFAULT) )+', 'CREATE ');
    -- What belongs to all databases fires none.
    IF tag ~ '^(ALTER|COMMENT|SECURITY|GRANT|REVOKE)' THEN
        IF head ~ '^(ALTER|(COMMENT|SECURITY LABEL( FOR [^ ]+)?) ON) (ROLE|USER(?! MAPPING )|GROUP|DATABASE|TABLESPACE|SYSTEM|EVENT TRIGGER) '
           OR head ~ '^(GRANT|REVOKE) ' AND head !~ '^[^(]*([(][^)]*[)][^(]*)* ON (?!(DATABASE|TABLESPACE|PARAMETER) )' THEN
            RETURN false;
        END IF;
    END IF;
    RETURN head = tag OR pg_catalog.starts_with(head, tag || ' ')
        OR pg_catalog.starts_with(head, tag || '(')
        OR CASE
            WHEN tag = 'CREATE TABLE AS' THEN head ~ '^CREATE TABLE .*[[:<:]](AS|EXECUTE)[[:>:]]'
            WHEN tag = 'SELECT INTO' THEN head ~ '^[(]?(SELECT|WITH)[[:>:]].*[[:<:]]INTO[[:>:]]'
            WHEN tag = 'CREATE TYPE' THEN head ~ '^CREATE DOMAIN'
            WHEN tag IN ('DROP FUNCTION', 'DROP PROCEDURE', 'DROP AGGREGATE') THEN head ~ '^DROP ROUTINE'
            -- ALTER TABLE changes views, indexes and sequences as well.
            WHEN tag ~ '^ALTER' THEN head ~ '^ALTER'
        END IS TRUE;
END
$function$;
