-- Migration 11: schema changes are written for the other nodes. Runs once, in a transaction.
--
-- Event triggers write each statement that changes the schema into pgaa.schema_change, in the
-- transaction that runs it. The row is replicated, and a trigger there runs the statement as the role
-- that ran it here. So rows and statements of a transaction keep their order.
-- 0012_schema_changes_run.sql is what happens there. docs/design/schema-changes.md has the protocol.
--
-- These functions run for every role that changes the schema, with the settings of that role. So they
-- set what they depend on.

CREATE TABLE pgaa.schema_change (
    node uuid,
    number int8,
    -- The lease under which it was made, and the newest end mark that was here then. Receivers wait for that mark, so
    -- that they have the rows which the last migration has written behind its last change.
    term int8 NOT NULL,
    after int8 NOT NULL,
    -- The number of the newest change of each other node that was here. Receivers wait for these too.
    known jsonb NOT NULL,
    -- The author's node by its ordinal: sequences of receivers keep apart from its.
    ordinal int4 NOT NULL,
    author name NOT NULL,
    -- What the author could do: see pgaa.rights_of().
    rights text[] NOT NULL,
    tag text NOT NULL,
    statement text NOT NULL,
    -- name=value, of the author's session.
    settings text[] NOT NULL,
    -- When each node had sent the last heartbeat that was here, by its clock. What it has written since
    -- may have been unknown here.
    seen jsonb NOT NULL,
    -- Tables whose rows this writes anew, so that they look as if the author had just changed them. Of DROP TABLE the
    -- partitions that went with their table.
    rewritten text[] NOT NULL,
    changed_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
    PRIMARY KEY (node, number)
);
COMMENT ON TABLE pgaa.schema_change IS 'Schema changes of all nodes: pgaa-agent schema log';
CREATE SEQUENCE pgaa.schema_change_number;

-- The number of this node's next change. nextval() would change what lastval() returns to the application. The lock ends
-- with its subtransaction, and the value of the sequence stays.
CREATE TABLE pgaa.number_lock ();

-- Statements that no other node has to run.
CREATE FUNCTION pgaa.stays_here(tag text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN tag IN ('REFRESH MATERIALIZED VIEW', 'REINDEX', 'ALTER SUBSCRIPTION', 'DROP SUBSCRIPTION');
END
$function$;

-- The statement of a text that fires an event trigger with this tag. They fire in the order of the statements, so
-- the search goes on where it ended last. `run` is another one whenever the client sends a text; one that a
-- function executes may begin anew.
--
-- That place must survive ROLLBACK and ROLLBACK TO, which the text may hold. Each session remembers the last value that it
-- has given a sequence, whatever becomes of the transaction: so this one has the place in its lower half, and when the
-- text was sent in the upper one.
CREATE UNLOGGED SEQUENCE pgaa.statement_place MINVALUE 0 START 0;
CREATE FUNCTION pgaa.last_place(sent int8) RETURNS int4 LANGUAGE plpgsql AS $function$
DECLARE
    last int8;
BEGIN
    last := pg_catalog.currval('pgaa.statement_place');
    RETURN CASE WHEN last >> 32 = sent THEN last & 4294967295 ELSE 0 END;
EXCEPTION WHEN object_not_in_prerequisite_state THEN
    RETURN 0;
END
$function$;
CREATE FUNCTION pgaa.statement_in(sent text, run text, tag text) RETURNS text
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
CREATE FUNCTION pgaa.statement_of(context text, tag text) RETURNS text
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

-- The relation that a name means for the role that runs the statement, or did so on another node.
CREATE FUNCTION pgaa.relation_in(path text, role text, name text) RETURNS oid
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    found oid;
BEGIN
    -- Nothing else may be looked up in this path: this runs as a superuser.
    PERFORM pg_catalog.set_config('search_path', CASE WHEN role = '' THEN path
        ELSE pg_catalog.replace(path, '"$user"', pg_catalog.quote_ident(role)) END, true);
    found := pg_catalog.to_regclass(name);
    RETURN found;
END
$function$;

-- Is it a DROP of relations that are all temporary or missing? Applications run DROP TABLE IF EXISTS before they create a
-- temporary table. Without IF EXISTS it waits for the lease: another node may have just created the table.
CREATE FUNCTION pgaa.drops_nothing_permanent(statement text) RETURNS boolean LANGUAGE plpgsql AS $function$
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
CREATE FUNCTION pgaa.is_temporary(tag text, statement text) RETURNS boolean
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

-- Does a statement give tables other names?
CREATE FUNCTION pgaa.renames_tables(tag text, statement text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN tag IN ('ALTER TABLE', 'ALTER SCHEMA')
       AND statement ~* '[[:<:]](rename[[:space:]]+to|set[[:space:]]+schema)[[:>:]]';
END
$function$;

-- May another table get a name that a statement has taken from one? note_reused_names() looks for these among all
-- changes of a day.
CREATE FUNCTION pgaa.frees_names(tag text, statement text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN tag IN ('DROP TABLE', 'DROP SCHEMA', 'DROP OWNED', 'DROP EXTENSION')
        OR tag IN ('ALTER TABLE', 'ALTER SCHEMA') AND pgaa.renames_tables(tag, statement);
END
$function$;
CREATE INDEX schema_change_frees_names ON pgaa.schema_change (changed_at) WHERE pgaa.frees_names(tag, statement);

-- The relations, functions and types whose names occur in a statement, and perhaps others that are called like them.
CREATE FUNCTION pgaa.objects_in(statement text) RETURNS oid[] LANGUAGE plpgsql STABLE AS $function$
DECLARE
    words name[] := pg_catalog.regexp_split_to_array(
        pg_catalog.concat(statement, ' ', pg_catalog.lower(statement)), '[^[:alnum:]_$]+');
BEGIN
    RETURN ARRAY(SELECT c.oid FROM pg_catalog.pg_class AS c WHERE c.relname = ANY (words)
                  UNION ALL SELECT f.oid FROM pg_catalog.pg_proc AS f WHERE f.proname = ANY (words)
                  UNION ALL SELECT t.oid FROM pg_catalog.pg_type AS t WHERE t.typname = ANY (words));
END
$function$;

-- Rails, Prisma and others take an advisory lock, so that a second migration waits and then finds nothing to do. That lock
-- holds on one node only. A second migration on another node is ended at its first statement, which the last holder of the
-- lease has just run: else the two would take turns, and both could fail.
CREATE FUNCTION pgaa.refuse_second_migration(next text) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    IF next ~* '[[:<:]](exists|replace)[[:>:]]' OR NOT EXISTS (
           -- Some take it in a second session.
           SELECT FROM pg_catalog.pg_locks AS l
             JOIN pg_catalog.pg_stat_activity AS a ON a.pid = l.pid AND a.usename = session_user
            WHERE l.locktype = 'advisory') THEN
        RETURN;
    ELSIF EXISTS (
           SELECT FROM pgaa.schema_term AS t
             JOIN pgaa.schema_lease_after AS a ON a.last_value = t.term
             JOIN pgaa.local AS l ON l.node <> t.node
             JOIN pgaa.schema_change AS c ON c.node = t.node AND c.term = t.term
            WHERE c.statement = next AND t.ended_at > pg_catalog.transaction_timestamp() - interval '2 s') THEN
        RAISE EXCEPTION 'another node has just run this statement: the same migration runs there'
            USING ERRCODE = 'serialization_failure', DETAIL = 'Advisory locks hold on one node only.',
                  HINT = 'Run the migration again when the other one has ended. Connect all migrations to one node to avoid this.';
    END IF;
END
$function$;

-- Before a statement: waits for the lease, and notes the statement. Statements within another one (of an
-- extension's script, say) are run by that one on the other nodes as well.
CREATE FUNCTION pgaa.announce_change(tag text) RETURNS void
    LANGUAGE plpgsql SET lc_messages = 'C'
    SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
    SET plan_cache_mode = force_generic_plan
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    depth int4 := coalesce(nullif(pgaa.remembered('depth'), ''), '0');
    context text;
    statement text;
    held int8;
    term int8;
BEGIN
    IF pgaa.stays_here(tag) OR pgaa.schema_is_local() THEN
        RETURN;
    ELSIF tag = 'CREATE SUBSCRIPTION' THEN
        RAISE EXCEPTION 'the rows that this subscription brings would not reach the other nodes'
            USING ERRCODE = 'feature_not_supported',
                  HINT = 'Copy the rows as an application does: pg_dump --data-only --inserts, for example. A superuser '
                         'can keep the subscription to this node: SET pgaa.replicate_schema = off.';
    END IF;
    PERFORM pgaa.remember('depth', (depth + 1)::text);
    IF depth > 0 THEN
        RETURN;
    END IF;
    GET DIAGNOSTICS context = PG_CONTEXT;
    -- Its first two lines are this function, and the statement that calls it.
    context := pg_catalog.regexp_replace(context, pg_catalog.replace('^([^#]*#){2}', '#', pg_catalog.chr(10)), '');
    statement := pgaa.without_comments(pgaa.statement_of(context, tag), pg_catalog.current_setting('pgaa.caller_strings') = 'off');
    PERFORM pgaa.remember('statement', coalesce(statement, '')), pgaa.remember('outer', tag), pgaa.remember('rewritten', ''),
            pgaa.remember('unsent', '');
    IF NOT pgaa.is_temporary(tag, statement) THEN
        held := pgaa.schema_lease_held();
        term := pgaa.need_schema_lease(statement !~* '[[:<:]]concurrently[[:>:]]');
        IF term <> 0 AND term IS DISTINCT FROM held THEN
            PERFORM pgaa.refuse_second_migration(statement);
        END IF;
        IF term <> 0 THEN
            PERFORM pgaa.refuse_on_newer_server();
        END IF;
        IF tag ~ '^DROP' AND pgaa.have_new_owners(pgaa.objects_in(statement)) THEN
            PERFORM pgaa.publish_owners();
        END IF;
        IF pgaa.renames_tables(tag, statement) THEN
            PERFORM pgaa.keep_table_names(statement);
        ELSIF term <> 0 AND tag IN ('ALTER TABLE', 'ALTER SEQUENCE') AND statement ILIKE '%start%' THEN
            PERFORM pgaa.prepare_restart(
                statement, pg_catalog.current_setting('pgaa.caller_path'), pg_catalog.current_setting('pgaa.caller'));
        END IF;
        -- For note_unsent().
        IF tag = 'ALTER TABLE' AND statement ~* '[[:<:]](set[[:space:]]+logged|primary[[:space:]]+key)[[:>:]]' THEN
            PERFORM pgaa.remember('unsent', (
                    SELECT pg_catalog.array_agg(c.oid)::text
                      FROM pg_catalog.pg_class AS c
                     WHERE c.relkind = 'r' AND c.relpersistence = 'u'
                       AND statement ~* '[[:<:]]set[[:space:]]+logged[[:>:]]'
                        OR c.oid IN (SELECT t.set_reloid
                                       FROM pglogical.replication_set_table AS t
                                       JOIN pglogical.replication_set AS s
                                         ON s.set_id = t.set_id AND s.set_name = 'default_insert_only')
                       AND statement ~* 'primary[[:space:]]+key'));
        END IF;
    END IF;
END
$function$;
-- The statements that give a sequence all values of its type, before it gets another one, by itself or with its identity
-- column: PostgreSQL refuses a type that a node's range lies above, and extends a range that ends with the old type. The
-- sequence gets another range afterwards.
CREATE FUNCTION pgaa.widening_of(statement text, path text, role text) RETURNS SETOF text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    space text := '[[:space:]]+';
    altered text[] := pg_catalog.regexp_match(statement, pg_catalog.concat('^[[:space:]]*alter', space, '(table|sequence)', space,
        '(?:if', space, 'exists', space, ')?(?:only', space, ')?((?:[[:alnum:]_$.]|"[^"]*")+)', space, '[^.[:space:]]'), 'i');
    target oid := pgaa.relation_in(path, role, altered[2]);
BEGIN
    RETURN QUERY
    SELECT pg_catalog.format('ALTER SEQUENCE %I.%I NO MINVALUE NO MAXVALUE START WITH 1 %s', n.nspname, s.relname,
               CASE WHEN q.seqmin OPERATOR(pg_catalog.>) 32767 THEN 'RESTART WITH 1' END)
      FROM pg_catalog.pg_sequence AS q
      JOIN pg_catalog.pg_class AS s ON s.oid OPERATOR(pg_catalog.=) q.seqrelid
      JOIN pg_catalog.pg_namespace AS n ON n.oid OPERATOR(pg_catalog.=) s.relnamespace
      LEFT JOIN pg_catalog.pg_depend AS d
        ON d.objid OPERATOR(pg_catalog.=) s.oid AND d.deptype OPERATOR(pg_catalog.=) 'i'
       AND d.classid OPERATOR(pg_catalog.=) 'pg_catalog.pg_class'::pg_catalog.regclass::pg_catalog.oid
      LEFT JOIN pg_catalog.pg_attribute AS a
        ON a.attrelid OPERATOR(pg_catalog.=) d.refobjid AND a.attnum OPERATOR(pg_catalog.=) d.refobjsubid
     WHERE target OPERATOR(pg_catalog.=) ANY (ARRAY[s.oid, d.refobjid])
       -- See range_width().
       AND greatest(q.seqmax, 0) OPERATOR(pg_catalog.-) greatest(q.seqmin, 0)
           OPERATOR(pg_catalog.=) ANY (ARRAY[254, 16777214, 70368744177662])
       AND statement OPERATOR(pg_catalog.~*) pg_catalog.concat(
               CASE WHEN d.objid IS NULL OR pg_catalog.lower(altered[1]) OPERATOR(pg_catalog.=) 'sequence' THEN '[[:<:]]as'
                    ELSE pg_catalog.concat('alter', space, '(column', space, ')?"?',
                             pg_catalog.regexp_replace(a.attname, '[^[:alnum:]_]', '.', 'g'), '"?', space,
                             '(set', space, 'data', space, ')?type') END,
               space, '(smallint|int2|int4|int|integer',
               CASE WHEN q.seqmax OPERATOR(pg_catalog.=) ANY (ARRAY[32767, 2147483647]) THEN '|int8|bigint' END, ')[[:>:]]');
END
$function$;
-- With the rights of whoever runs the statement: it may be refused to him.
CREATE FUNCTION pgaa.widen_sequences() RETURNS event_trigger LANGUAGE plpgsql AS $function$
DECLARE
    widening pg_catalog.text := pg_catalog.current_setting('pgaa.widening', true);
BEGIN
    IF widening OPERATOR(pg_catalog.<>) '' THEN
        PERFORM pg_catalog.set_config('pgaa.widening', '', true);
        EXECUTE widening;
    END IF;
END
$function$;

-- Notes two settings of the role: the functions behind the event triggers have other values for them.
CREATE FUNCTION pgaa.note_settings() RETURNS text LANGUAGE sql
    RETURN pg_catalog.concat(
        pg_catalog.set_config('pgaa.caller_strings', pg_catalog.current_setting('standard_conforming_strings'), true),
        pg_catalog.set_config('pgaa.caller_path', pg_catalog.current_setting('search_path'), true));

-- Applications that create temporary tables all the time must hardly notice the event triggers. So begin_change() recognises
-- their usual statements, and all other triggers return at once. If "ignored" is 'check' instead of 'on', they only make sure
-- that no permanent table was concerned.
CREATE FUNCTION pgaa.ignores_statement() RETURNS boolean LANGUAGE sql
    RETURN (pgaa.remembered('ignored') = 'on') IS TRUE;

-- Is the last word of a DROP TABLE, or the last one before the columns of a CREATE INDEX, the only table? A regular
-- expression for the whole statement would take longer than everything else here.
CREATE FUNCTION pgaa.ends_with_table(tag text, words text, last text) RETURNS boolean LANGUAGE sql
    RETURN tag IN ('DROP TABLE', 'CREATE INDEX')
       AND pg_catalog.lower(pg_catalog.left(words, -pg_catalog.length(last)) COLLATE "C")
               LIKE ANY ('{"drop table ","drop table if exists ","create % on "}')
       -- That commits before end_change() can refuse it.
       AND words COLLATE "C" NOT ILIKE '%concurrently%'
       AND words COLLATE "C" || ' ' ~ '^(?:[A-Za-z0-9_]+ |"[A-Za-z0-9_]+" )+$';

-- Does this name mean a temporary table for the role? "$user" in the search path is another one here than for the role.
CREATE FUNCTION pgaa.names_temporary(name text) RETURNS boolean LANGUAGE sql
    RETURN pg_catalog.pg_table_is_visible(pg_catalog.to_regclass('pg_temp.' || name))
       -- CREATE INDEX ON ONLY (t)
       AND name COLLATE "C" NOT ILIKE 'only'
       AND pg_catalog.current_setting('search_path') COLLATE "C" NOT ILIKE '%$user%pg_temp%';

-- Does it mean no relation, not even in the role's own schema?
CREATE FUNCTION pgaa.names_nothing(name text) RETURNS boolean LANGUAGE sql
    RETURN pg_catalog.to_regclass(name) IS NULL
       AND pg_catalog.to_regclass(pg_catalog.quote_ident(pg_catalog.current_setting('pgaa.caller')) || '.' || name) IS NULL;

CREATE FUNCTION pgaa.begin_change() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
    context pg_catalog.text;
    sent pg_catalog.text COLLATE pg_catalog."C";
    nested boolean;
    words pg_catalog.text;
    last pg_catalog.text;
    noted pg_catalog.text;
BEGIN
    -- Its first line is this function. The second one is the statement, if a function runs it.
    GET DIAGNOSTICS context = PG_CONTEXT;
    nested := pg_catalog.strpos(context, pg_catalog.chr(10)) OPERATOR(pg_catalog.>) 0;
    IF NOT nested THEN
        sent := pg_catalog.btrim(pg_catalog.current_query(), '; ' OPERATOR(pg_catalog.||) pg_catalog.chr(10));
    ELSIF pg_catalog.starts_with(pg_catalog.split_part(context, pg_catalog.chr(10), 2), 'SQL statement "')
          AND pg_catalog.strpos(context, ';') OPERATOR(pg_catalog.=) 0
          -- A quoted name could contain what looks like the end of the statement.
          AND pg_catalog.strpos(context, '""') OPERATOR(pg_catalog.=) 0
          AND coalesce(pgaa.remembered('depth'), '') OPERATOR(pg_catalog.=) ANY ('{"",0}') THEN
        sent := pg_catalog.split_part(
                    pg_catalog.split_part(context, pg_catalog.chr(10) OPERATOR(pg_catalog.||) 'SQL statement "', 2),
                    '"' OPERATOR(pg_catalog.||) pg_catalog.chr(10) OPERATOR(pg_catalog.||) 'PL/', 1);
    END IF;
    IF pg_catalog.strpos(sent, ';') OPERATOR(pg_catalog.>) 0 THEN
        NULL;
    ELSIF sent OPERATOR(pg_catalog.~~*) 'create temp%' THEN
        noted := pgaa.remember('ignored', 'on');
        RETURN;
    ELSE
        words := pg_catalog.rtrim(pg_catalog.split_part(sent, '(', 1));
        last := pg_catalog.split_part(words, ' ', -1);
        IF pgaa.ends_with_table(TG_TAG, words, last) IS NOT TRUE THEN
            NULL;
        ELSIF pgaa.names_temporary(last) THEN
            -- Rights must not depend on the text: an index that may call a function is checked afterwards.
            noted := pgaa.remember('ignored', CASE
                WHEN TG_TAG OPERATOR(pg_catalog.=) 'CREATE INDEX' AND (
                         nested OR sent OPERATOR(pg_catalog.~~*) ANY ('{%(%(%,%where%}')) THEN 'check' ELSE 'on' END);
            RETURN;
        ELSIF sent OPERATOR(pg_catalog.~~*) 'drop table if %' AND pgaa.names_nothing(last) THEN
            noted := pgaa.remember('ignored', 'check');
            RETURN;
        END IF;
    END IF;
    noted := pgaa.remember('ignored', '');
    IF TG_TAG OPERATOR(pg_catalog.=) 'CREATE INDEX'
       AND pg_catalog.current_query() OPERATOR(pg_catalog.~~*) ('%concurrently%' COLLATE pg_catalog."C") THEN
        PERFORM pgaa.refuse_untrusted_index();
    END IF;
    noted := pgaa.note_settings();
    PERFORM pgaa.announce_change(TG_TAG);
    noted := pgaa.drop_memberships(TG_TAG);
    IF TG_TAG OPERATOR(pg_catalog.=) ANY (ARRAY['ALTER TABLE', 'ALTER SEQUENCE']) THEN
        -- The next trigger runs this with the rights of whoever runs the statement: it may be refused to him.
        noted := pg_catalog.set_config('pgaa.widening', CASE
            WHEN pgaa.remembered('depth') OPERATOR(pg_catalog.=) '1'
             AND pgaa.remembered('statement') OPERATOR(pg_catalog.~*) '[[:<:]](type|as)[[:>:]]' THEN (
                 SELECT pg_catalog.string_agg(w.statement, '; ')
                   FROM pgaa.widening_of(pgaa.remembered('statement'), pg_catalog.current_setting('search_path'),
                                         pg_catalog.current_setting('pgaa.caller')) AS w(statement)) END, true);
    END IF;
END
$function$;

-- Who runs the statement, and the settings that change its meaning. To be called before anything else:
-- what an event trigger changes itself fires note_caller() again.
CREATE FUNCTION pgaa.caller(OUT author name, OUT settings text[]) LANGUAGE plpgsql STABLE AS $function$
BEGIN
    author := pg_catalog.current_setting('pgaa.caller');
    settings := ARRAY['search_path=' || pg_catalog.current_setting('pgaa.caller_path'),
        'standard_conforming_strings=' || pg_catalog.current_setting('pgaa.caller_strings'),
        'array_nulls=' || pg_catalog.current_setting('array_nulls'),
        'check_function_bodies=' || pg_catalog.current_setting('check_function_bodies'),
        'datestyle=' || pg_catalog.current_setting('datestyle'),
        'intervalstyle=' || pg_catalog.current_setting('intervalstyle'),
        'default_toast_compression=' || pg_catalog.current_setting('default_toast_compression'),
        'timezone=' || pg_catalog.current_setting('timezone'),
        'timezone_abbreviations=' || pg_catalog.current_setting('timezone_abbreviations'),
        'transform_null_equals=' || pg_catalog.current_setting('transform_null_equals'),
        'xmloption=' || pg_catalog.current_setting('xmloption')];
END
$function$;

-- Updates and deletes of this transaction. They don't go to other nodes while the table has no primary key.
CREATE FUNCTION pgaa.changed_rows(relation oid) RETURNS int8 LANGUAGE plpgsql AS $function$
BEGIN
    RETURN pg_catalog.pg_stat_get_xact_tuples_updated(relation) + pg_catalog.pg_stat_get_xact_tuples_deleted(relation);
END
$function$;

-- Keeps in mind for the rest of the transaction that a table has no primary key, and that the other nodes have all its
-- rows: it had a key until now, or was just created.
CREATE FUNCTION pgaa.note_keyless(relation oid, had_key boolean) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    known jsonb := coalesce(nullif(pgaa.remembered('keyless'), ''), '{}');
BEGIN
    -- New columns may have other values on each node.
    PERFORM pgaa.remember('keyless', ((known - relation::text) || coalesce(
                pg_catalog.jsonb_object_agg(relation, pg_catalog.jsonb_build_object(
                    'changed', pgaa.changed_rows(relation), 'columns', t.columns)), '{}'))::text)
       FROM (SELECT pg_catalog.jsonb_agg(a.attnum) AS columns
               FROM pg_catalog.pg_class AS c
               JOIN pg_catalog.pg_type AS t ON t.oid = c.reltype
               JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0
              WHERE c.oid = relation AND c.relpersistence = 'p'
                AND pg_catalog.current_setting('track_counts')::boolean
                AND CASE WHEN had_key THEN pg_catalog.age(a.xmin) > 0
                         ELSE pg_catalog.age(t.xmin) <= 0 AND pg_catalog.pg_relation_size(relation) = 0 END) AS t
      WHERE t.columns IS NOT NULL;
END
$function$;

-- Rows that CREATE TABLE AS has written are sent as rows: the query would find others elsewhere. They were
-- written before the table was replicated, so they are set aside, and written once more after that.
-- Returns the statement that creates the table without them.
CREATE FUNCTION pgaa.set_rows_aside(relation oid) RETURNS text
    LANGUAGE plpgsql AS $function$
DECLARE
    name text;
    columns text;
    options text;
BEGIN
    SELECT pg_catalog.format('%I.%I', n.nspname, c.relname),
           pg_catalog.concat(' USING ' || pg_catalog.quote_ident(nullif(h.amname, 'heap')),
               ' WITH (' || pg_catalog.array_to_string(c.reloptions, ', ') || ')'),
           pg_catalog.string_agg(pg_catalog.format('%I %s%s', a.attname,
               pg_catalog.format_type(a.atttypid, a.atttypmod),
               CASE WHEN a.attcollation <> t.typcollation
                    THEN pg_catalog.format(' COLLATE %I.%I', m.nspname, l.collname) END),
               ', ' ORDER BY a.attnum) FILTER (WHERE a.attnum > 0)
      INTO name, options, columns
      FROM pg_catalog.pg_class AS c
      JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
      JOIN pg_catalog.pg_am AS h ON h.oid = c.relam
      LEFT JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0
      LEFT JOIN pg_catalog.pg_type AS t ON t.oid = a.atttypid
      LEFT JOIN pg_catalog.pg_collation AS l ON l.oid = a.attcollation
      LEFT JOIN pg_catalog.pg_namespace AS m ON m.oid = l.collnamespace
     WHERE c.oid = relation
     GROUP BY 1, 2;
    EXECUTE pg_catalog.format('CREATE TEMPORARY TABLE pgaa_aside ON COMMIT DROP AS TABLE %s', name);
    EXECUTE pg_catalog.format('TRUNCATE %s', name);
    RETURN pg_catalog.concat('CREATE ', (SELECT 'UNLOGGED ' FROM pg_catalog.pg_class AS c WHERE c.oid = relation AND c.relpersistence = 'u'),
        'TABLE ', name, ' (', columns, ')', options);
END
$function$;
CREATE FUNCTION pgaa.put_rows_back(relation oid) RETURNS void
    LANGUAGE plpgsql AS $function$
BEGIN
    EXECUTE pg_catalog.format('INSERT INTO %I.%I TABLE pg_temp.pgaa_aside', n.nspname, c.relname)
       FROM pg_catalog.pg_class AS c
       JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
      WHERE c.oid = relation;
    DROP TABLE pg_temp.pgaa_aside;
END
$function$;

-- The statements that insert all rows of tables whose changes have not come to the other nodes until now: they were
-- unlogged, or had no primary key and have one now. They replace what is there. Tables with more than 200,000 rows have
-- none: the agents compare them.
--
-- This and the next function read rows as superuser, because policies may hide them from their owner. So they run nothing but
-- PostgreSQL's own functions.
CREATE FUNCTION pgaa.note_unsent() RETURNS void
    LANGUAGE plpgsql SET enable_seqscan = on
    SET datestyle = 'ISO' SET intervalstyle = 'postgres' SET timezone = 'UTC' SET extra_float_digits = 1
    SET bytea_output = 'hex'
AS $function$
DECLARE
    unsent oid[] := nullif(pgaa.remembered('unsent'), '');
    needs_key boolean := pgaa.remembered('statement') ~* 'primary[[:space:]]+key';
    one record;
    statement text;
    statements text[] := '{}';
BEGIN
    PERFORM pgaa.remember('replaced', '');
    IF unsent IS NULL THEN
        RETURN;
    END IF;
    FOR one IN
        SELECT pg_catalog.format('%I.%I', n.nspname, r.relname) AS name,
               pg_catalog.string_agg(pg_catalog.quote_ident(a.attname), ', ' ORDER BY a.attnum) AS names,
               pg_catalog.string_agg(pg_catalog.format('v.%I::%s', a.attname,
                   pg_catalog.format_type(a.atttypid, a.atttypmod)), ', ' ORDER BY a.attnum) AS values,
               pg_catalog.string_agg(pg_catalog.format('pg_catalog.array_agg(%s)::text', pg_catalog.format(
                   'CASE WHEN t.%1$I IS DISTINCT FROM NULL THEN pg_catalog.format(%2$L, t.%1$I) END', a.attname, '%s')), ', '
                   ORDER BY a.attnum) AS read,
               pg_catalog.string_agg('pg_catalog.unnest(%L::text[])', ', ') AS written
          FROM pg_catalog.pg_class AS r
          JOIN pg_catalog.pg_namespace AS n ON n.oid = r.relnamespace
          JOIN pg_catalog.pg_attribute AS a
            ON a.attrelid = r.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
         WHERE r.oid = ANY (unsent) AND r.relpersistence = 'p'
           AND (NOT needs_key
                OR EXISTS (SELECT FROM pg_catalog.pg_index AS x WHERE x.indrelid = r.oid AND x.indisprimary)
                   AND NOT pgaa.is_sent(r.oid))
         GROUP BY r.oid, 1
    LOOP
        EXECUTE pg_catalog.format(
            'SELECT pg_catalog.format(%L, VARIADIC ARRAY[%s]) '
            'FROM (SELECT * FROM ONLY %s LIMIT 200001) AS t HAVING pg_catalog.count(*) BETWEEN 1 AND 200000',
            pg_catalog.format('INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %s FROM ROWS FROM (%s) AS v(%s)',
                pg_catalog.replace(one.name, '%', '%%'), pg_catalog.replace(one.names, '%', '%%'),
                pg_catalog.replace(one.values, '%', '%%'), one.written, pg_catalog.replace(one.names, '%', '%%')),
            one.read, one.name) INTO statement;
        statements := statements || ARRAY[one.name, coalesce(statement, '')];
    END LOOP;
    PERFORM pgaa.remember('replaced', CASE WHEN statements <> '{}' THEN statements::text END);
END
$function$;

-- Values of new columns that would be others on each node, because their default is now(),
-- gen_random_uuid() or the next value of a sequence: they follow the statement. Where
-- they are too many, the agents compare them.
CREATE FUNCTION pgaa.note_values() RETURNS void
    LANGUAGE plpgsql
    SET datestyle = 'ISO' SET intervalstyle = 'postgres' SET timezone = 'UTC' SET extra_float_digits = 1
    SET bytea_output = 'hex'
AS $function$
DECLARE
    one record;
    altered text := pgaa.remembered('statement');
    statement text;
    statements text[] := '{}';
    -- The newest columns that earlier statements of this transaction have left, by table: see publish_change().
    known jsonb := coalesce(nullif(pgaa.remembered('columns'), ''), '{}');
    -- A value as text. A cast could be somebody's function.
    text_of text := 'CASE WHEN t.%1$I IS DISTINCT FROM NULL THEN pg_catalog.format(%2$L, t.%1$I) END';
    -- What computes the values of another type. Is it something else on each node?
    expression text := pg_catalog.substring(altered, '(?i)[[:<:]]type[[:>:]].*[[:<:]]using[[:>:]](.*)$');
    differs boolean := expression ~* '[[:<:]](now|current_time|current_timestamp|current_date|localtime|localtimestamp)[[:>:]]'
        OR EXISTS (SELECT FROM pg_catalog.regexp_matches(expression, '([[:alnum:]_$]+)"?[[:space:]]*[(]', 'g') AS m(name)
                     JOIN pg_catalog.pg_proc AS f ON f.proname IN (m.name[1], pg_catalog.lower(m.name[1])) AND f.provolatile = 'v');
BEGIN
    PERFORM pgaa.remember('values', '');
    -- Does it add columns, and not constraints alone?
    IF differs IS NOT TRUE
       AND altered !~* '[[:<:]]add("|[[:space:]]+(?!(constraint|foreign|primary|unique|check|exclude)[[:>:]])[^[:space:]])' THEN
        RETURN;
    END IF;
    -- Most new columns have a constant, or nothing. The query below takes much longer than this.
    IF differs IS NOT TRUE AND NOT EXISTS (
        SELECT FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
          JOIN pg_catalog.pg_attribute AS a
            ON a.attrelid = c.objid AND c.classid = 'pg_catalog.pg_class'::pg_catalog.regclass
           AND a.attnum > coalesce((known ->> c.objid::text)::int4, 0) AND pg_catalog.age(a.xmin) <= 0
          JOIN pg_catalog.pg_type AS t ON t.oid = a.atttypid
          LEFT JOIN pg_catalog.pg_attrdef AS d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
         WHERE a.attidentity <> ''
            OR coalesce(d.adbin, t.typdefaultbin)::pg_catalog.text ~ 'funcid|SQLVALUEFUNCTION|NEXTVALUEEXPR') THEN
        RETURN;
    END IF;
    FOR one IN
        WITH RECURSIVE heirs(oid) AS (
            SELECT c.objid FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
             WHERE c.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND c.object_type = 'table'
             UNION
            SELECT i.inhrelid FROM pg_catalog.pg_inherits AS i JOIN heirs ON heirs.oid = i.inhparent
        ), columns AS (
            SELECT a.attrelid, a.attname, pg_catalog.format_type(a.atttypid, a.atttypmod) AS type,
                   a.attnum = ANY (x.indkey[0:x.indnkeyatts - 1]) AS key, a.attnum,
                   r.retyped OR pg_catalog.age(a.xmin) <= 0 AND a.attnum > coalesce((known ->> a.attrelid::text)::int4, 0)
                   -- Others are changed, with the values that they have.
                   AND altered ~* ('[[:<:]]add[[:space:]]*(column[[:space:]]*)?(if[[:space:]]+not[[:space:]]+exists[[:space:]]*)?"?'
                                   || pg_catalog.regexp_replace(a.attname, '[^[:alnum:]_]', '..?', 'g') || '"?[[:space:]]')
                   AND a.attgenerated = '' AND (a.attidentity <> ''
                       OR e.tree ~ 'SQLVALUEFUNCTION|NEXTVALUEEXPR'
                       OR EXISTS (SELECT FROM pg_catalog.regexp_matches(
                                         e.tree, ':(?:funcid|opfuncid) ([0-9]+)', 'g') AS m(found)
                                    JOIN pg_catalog.pg_proc AS f ON f.oid = m.found[1]::pg_catalog.oid
                                   WHERE f.provolatile <> 'i')) AS new,
                   -- Has each row another value, and not all that of now()?
                   r.retyped OR a.attidentity <> '' OR e.tree ~ 'NEXTVALUEEXPR'
                       OR EXISTS (SELECT FROM pg_catalog.regexp_matches(
                                         e.tree, ':(?:funcid|opfuncid) ([0-9]+)', 'g') AS m(found)
                                    JOIN pg_catalog.pg_proc AS f ON f.oid = m.found[1]::pg_catalog.oid
                                   WHERE f.provolatile = 'v') AS varies,
                   a.attidentity = 'a' AS always,
                   NOT r.retyped AND (a.attidentity <> '' OR e.tree ~ pg_catalog.concat(
                       ':funcid ', 'pg_catalog.nextval(regclass)'::pg_catalog.regprocedure::pg_catalog.oid, ' ')) AS counted
              FROM heirs
              JOIN pg_catalog.pg_attribute AS a
                ON a.attrelid = heirs.oid AND a.attnum > 0 AND NOT a.attisdropped
              LEFT JOIN pg_catalog.pg_index AS x ON x.indrelid = a.attrelid AND x.indisprimary
              -- A domain can have a default of its own.
              JOIN pg_catalog.pg_type AS t ON t.oid = a.atttypid
              LEFT JOIN pg_catalog.pg_attrdef AS d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
             CROSS JOIN LATERAL (SELECT coalesce(d.adbin, t.typdefaultbin)::pg_catalog.text) AS e(tree)
             CROSS JOIN LATERAL (
                   SELECT differs IS TRUE AND altered ~* pg_catalog.concat('[[:<:]]alter[[:space:]]*(column[[:space:]]*)?"?',
                              pg_catalog.regexp_replace(a.attname, '[^[:alnum:]_]', '..?', 'g'),
                              '"?[[:space:]]+(set[[:space:]]+data[[:space:]]+)?type[[:>:]]')) AS r(retyped)
        )
        SELECT pg_catalog.format('%I.%I', n.nspname, r.relname) AS name,
               pg_catalog.array_agg(c.attname ORDER BY c.attnum) FILTER (WHERE c.key) AS keys,
               pg_catalog.string_agg(pg_catalog.format('%I = v.%1$I::%s', c.attname, c.type), ', ') FILTER (WHERE c.new) AS sets,
               pg_catalog.string_agg(pg_catalog.format('t.%I = v.%1$I::%s', c.attname, c.type), ' AND ') FILTER (WHERE c.key) AS same,
               pg_catalog.string_agg(pg_catalog.quote_ident(c.attname), ', ' ORDER BY c.attnum) AS names,
               pg_catalog.string_agg(pg_catalog.format('pg_catalog.array_agg(%s)::text', pg_catalog.format(text_of, c.attname, '%s')), ', '
                   ORDER BY c.attnum) AS read,
               pg_catalog.string_agg('pg_catalog.unnest(%L::text[])', ', ') AS written,
               pg_catalog.string_agg(pg_catalog.format('ALTER TABLE %I.%I ALTER %I SET GENERATED ', n.nspname, r.relname,
                   c.attname), '') FILTER (WHERE c.new AND c.always) AS always,
               pg_catalog.bool_or(c.key) IS TRUE AND NOT pg_catalog.bool_or(c.new AND c.key) AS keyed,
               pg_catalog.string_agg(pg_catalog.format('%I = %%L::%s', c.attname, pg_catalog.replace(c.type, '%', '%%')), ', '
                   ORDER BY c.attnum) FILTER (WHERE c.new) AS constants,
               pg_catalog.string_agg(pg_catalog.format(text_of, c.attname, '%s'), ', ' ORDER BY c.attnum)
                   FILTER (WHERE c.new) AS values,
               pg_catalog.bool_or(c.new AND c.varies) AS varies,
               'UPDATE ONLY ' || pg_catalog.format('%I.%I', n.nspname, r.relname) || ' SET '
                   || pg_catalog.string_agg(pg_catalog.format('%I = DEFAULT', c.attname), ', ') FILTER (WHERE c.new AND c.counted)
                   || '; ' AS counted
          FROM columns AS c
          JOIN pg_catalog.pg_class AS r ON r.oid = c.attrelid AND r.relkind = 'r' AND r.relpersistence = 'p'
          JOIN pg_catalog.pg_namespace AS n ON n.oid = r.relnamespace
         WHERE c.key OR c.new
         GROUP BY 1
        HAVING pg_catalog.bool_or(c.new)
    LOOP
        -- note_unsent() has all its rows.
        CONTINUE WHEN one.name = ANY (nullif(pgaa.remembered('replaced'), '')::text[]);
        IF NOT one.keyed AND NOT one.varies THEN
            EXECUTE pg_catalog.format('SELECT pg_catalog.format(%L, VARIADIC ARRAY[%s]) FROM ONLY %s AS t LIMIT 1',
                pg_catalog.format('UPDATE ONLY %s SET %s', pg_catalog.replace(one.name, '%', '%%'), one.constants),
                one.values, one.name) INTO statement;
            IF statement IS NOT NULL THEN
                statements := statements || ARRAY[one.name, statement];
            END IF;
            CONTINUE;
        ELSIF NOT one.keyed THEN
            EXECUTE pg_catalog.format('SELECT 1 FROM ONLY %s LIMIT 1', one.name) INTO statement;
            IF statement IS NOT NULL THEN
                RAISE EXCEPTION 'the new values in % would be others on each node', one.name
                    USING ERRCODE = 'feature_not_supported',
                          DETAIL = 'No primary key tells which row is which.',
                          HINT = 'Create another table with a primary key, fill it by INSERT ... SELECT, and '
                                 'rename it.';
            END IF;
            CONTINUE;
        END IF;
        -- The statement itself is written by a statement.
        EXECUTE pg_catalog.format(
            'SELECT pg_catalog.format(%L, VARIADIC ARRAY[%s]) '
            'FROM (SELECT * FROM ONLY %s LIMIT 200001) AS t HAVING pg_catalog.count(*) BETWEEN 1 AND 200000',
            pg_catalog.format('UPDATE ONLY %s AS t SET %s FROM ROWS FROM (%s) AS v(%s) WHERE %s',
                pg_catalog.replace(one.name, '%', '%%'), pg_catalog.replace(one.sets, '%', '%%'), one.written,
                pg_catalog.replace(one.names, '%', '%%'), pg_catalog.replace(one.same, '%', '%%')),
            one.read, one.name)
            INTO statement;
        IF statement IS NOT NULL THEN
            -- An identity column that is GENERATED ALWAYS takes no values. A table has one at most.
            statements := statements || ARRAY[one.name, pg_catalog.concat(
                -- Rows that are not known here keep these values: each node has others.
                one.counted, one.always || 'BY DEFAULT; ', statement, '; ' || one.always || 'ALWAYS')];
        END IF;
    END LOOP;
    IF statements <> '{}' THEN
        PERFORM pgaa.remember('values', statements::pg_catalog.text);
    END IF;
END
$function$;

-- Before a statement that note_unsent() has found rows for: they replace those there.
CREATE FUNCTION pgaa.publish_emptying(author name, settings text[]) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    found text[] := nullif(pgaa.remembered('replaced'), '');
    name text;
BEGIN
    IF found IS NULL THEN
        RETURN;
    END IF;
    -- Code of the role may have changed the setting: it may only name tables of its own.
    FOR name IN
        SELECT pg_catalog.format('%I.%I', n.nspname, c.relname)
          FROM pg_catalog.generate_series(1, pg_catalog.cardinality(found), 2) AS p(place)
          JOIN pg_catalog.pg_class AS c ON c.oid = pg_catalog.to_regclass(found[p.place])
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
         WHERE pg_catalog.pg_has_role(author, c.relowner, 'USAGE')
    LOOP
        PERFORM pgaa.record_change(author, settings, 'DELETE', 'DELETE FROM ONLY ' || name, ARRAY[name]);
    END LOOP;
END
$function$;

-- Writes what note_values() and note_unsent() have found.
CREATE FUNCTION pgaa.publish_values(author name, settings text[]) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    found text[] := nullif(pgaa.remembered('values'), '');
    replaced text[] := nullif(pgaa.remembered('replaced'), '');
BEGIN
    FOR place IN 1 .. (coalesce(pg_catalog.cardinality(found), 0) / 2) LOOP
        PERFORM pgaa.record_change(
            author, settings, 'UPDATE', found[2 * place], ARRAY[found[2 * place - 1]]);
    END LOOP;
    FOR place IN 1 .. (coalesce(pg_catalog.cardinality(replaced), 0) / 2) LOOP
        IF replaced[2 * place] <> '' THEN
            PERFORM pgaa.record_change(author, settings, 'INSERT', replaced[2 * place], NULL);
        END IF;
    END LOOP;
    PERFORM pgaa.remember('replaced', '');
    PERFORM pgaa.remember('values', '');
END
$function$;

-- Notes the tables whose rows a statement writes anew.
CREATE FUNCTION pgaa.note_rewrite() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.remember('rewritten', pg_catalog.concat_ws(pg_catalog.chr(10),
                nullif(pgaa.remembered('rewritten'), ''), pg_catalog.format('%I.%I', n.nspname, c.relname)))
       FROM pg_catalog.pg_class AS c
       JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
      WHERE c.oid = pg_catalog.pg_event_trigger_table_rewrite_oid();
END
$function$;

-- A table that is created LIKE a temporary one gets its columns by their names: the other nodes don't have that one.
-- To be called with a search path that finds only temporary tables.
CREATE FUNCTION pgaa.columns_for_like(statement text) RETURNS text LANGUAGE plpgsql STABLE AS $function$
DECLARE
    found record;
BEGIN
    FOR found IN
        SELECT m.part[1] AS clause, c.oid
          FROM pg_catalog.regexp_matches(statement, pg_catalog.concat(
                   -- Not the operator: that stands behind a value.
                   '(?<=[(,][[:space:]]*)(like[[:space:]]+((?:[[:alnum:]_$.]|"[^"]*")+)',
                   '(?:[[:space:]]+(?:in|ex)cluding[[:space:]]+[a-z]+)*)'), 'gi') AS m(part)
          JOIN pg_catalog.pg_class AS c
            ON c.oid = pg_catalog.to_regclass(m.part[2]) AND c.relpersistence = 't'
         -- One may begin with another.
         ORDER BY pg_catalog.length(m.part[1]) DESC
    LOOP
        IF found.clause ~* '[[:<:]]including[[:>:]]' THEN
            RAISE EXCEPTION 'the other nodes don''t have the temporary table that this one is created like'
                USING ERRCODE = 'feature_not_supported', HINT = 'Write the columns and constraints instead of LIKE.';
        END IF;
        statement := pg_catalog.replace(statement, found.clause, coalesce((
            SELECT pg_catalog.string_agg(pg_catalog.concat_ws(' ', pg_catalog.quote_ident(a.attname),
                       pg_catalog.format_type(a.atttypid, a.atttypmod),
                       (SELECT pg_catalog.format('COLLATE %I.%I', n.nspname, l.collname)
                          FROM pg_catalog.pg_collation AS l
                          JOIN pg_catalog.pg_namespace AS n ON n.oid = l.collnamespace
                         WHERE l.oid = nullif(a.attcollation, t.typcollation)),
                       CASE WHEN a.attnotnull THEN 'NOT NULL' END), ', ' ORDER BY a.attnum)
              FROM pg_catalog.pg_attribute AS a
              JOIN pg_catalog.pg_type AS t ON t.oid = a.atttypid
             WHERE a.attrelid = found.oid AND a.attnum > 0 AND NOT a.attisdropped), ''));
    END LOOP;
    RETURN statement;
END
$function$;

-- DETACH PARTITION CONCURRENTLY leaves a CHECK constraint behind, unless the partition has one that says the same. The
-- ordinary DETACH, which the other nodes run, doesn't.
CREATE FUNCTION pgaa.check_of_detached(detaching text) RETURNS text
    LANGUAGE plpgsql AS $function$
DECLARE
    name text := (pg_catalog.regexp_match(detaching, pg_catalog.replace(
        '[[:<:]]detach#partition#((?:[[:alnum:]_$.]|"[^"]*")+)', '#', '[[:space:]]+'), 'i'))[1];
    detached oid;
BEGIN
    detached := pgaa.relation_in(pg_catalog.current_setting('pgaa.caller_path'), pg_catalog.current_setting('pgaa.caller'), name);
    RETURN (SELECT pg_catalog.format('ALTER TABLE %s DROP CONSTRAINT IF EXISTS %I, ADD CONSTRAINT %2$I %3$s',
                       detached::regclass, c.conname, pg_catalog.pg_get_constraintdef(c.oid))
              FROM pg_catalog.pg_constraint AS c
             WHERE c.conrelid = detached AND c.contype = 'c'
             ORDER BY c.oid DESC LIMIT 1);
END
$function$;

-- Is this GRANT or REVOKE about temporary tables? Event triggers are told of no objects.
CREATE FUNCTION pgaa.grants_temporary(statement text) RETURNS boolean LANGUAGE plpgsql AS $function$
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

-- After a statement on the node where it was run: writes it for the others.
CREATE FUNCTION pgaa.publish_change(tag text, objects oid[], created oid[], temporary boolean)
    RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    statement text := nullif(pgaa.remembered('statement'), '');
    queried boolean := tag IN ('CREATE TABLE AS', 'SELECT INTO');
    caller record := pgaa.caller();
    roles text;
    owned oid[];
BEGIN
    IF tag IN ('GRANT', 'REVOKE') AND pgaa.grants_temporary(statement)
       -- Each node has its own.
       OR statement ~* '^[^''"]*[[:<:]]large[[:space:]]+object[[:space:]]+[0-9]'
       OR pgaa.need_schema_lease() = 0 THEN
        RETURN;
    ELSIF temporary THEN
        RAISE EXCEPTION 'this % concerns temporary and permanent objects at once', tag
            USING ERRCODE = 'feature_not_supported',
                  HINT = 'The other nodes don''t have the temporary ones. Write one statement for each.';
    ELSIF statement IS NULL THEN
        RAISE EXCEPTION 'the text of this % can''t be found among other statements', tag
            USING ERRCODE = 'feature_not_supported',
                  HINT = 'Send it by itself. If an SQL function runs it, give that a name that no other function has.';
    -- PostgreSQL has read all statements of a message with the value from before it.
    ELSIF pg_catalog.current_setting('pgaa.caller_strings') = 'off'
          AND pg_catalog.current_query() ~* 'standard_conforming_strings' THEN
        RAISE EXCEPTION 'this % was sent together with a change of standard_conforming_strings', tag
            USING ERRCODE = 'feature_not_supported', HINT = 'Send that by itself.';
    END IF;
    IF tag IN ('CREATE TABLE', 'ALTER TABLE', 'CREATE SCHEMA') THEN
        PERFORM pgaa.refuse_unreplicable(objects);
    END IF;
    IF tag = 'ALTER TABLE' THEN
        PERFORM pgaa.note_unsent(), pgaa.note_values();
    END IF;
    IF pgaa.remembered('restarted') <> '' THEN
        PERFORM pgaa.finish_restart();
    END IF;
    IF tag <> 'CREATE TABLE' AND created IS NOT NULL THEN
        PERFORM pgaa.refuse_descending(created);
    END IF;
    -- It may be the first statement of a role that was just created, or name one, even before the agent has published
    -- any.
    roles := pgaa.print_of_roles();
    IF pg_catalog.current_setting('pgaa.published', true) IS DISTINCT FROM roles THEN
        PERFORM pgaa.publish_roles(pgaa.roles_travel());
        PERFORM pg_catalog.set_config('pgaa.published', roles, false);
    END IF;
    IF queried THEN
        statement := pgaa.set_rows_aside(objects[1]);
    ELSIF tag = 'CREATE TABLE' AND pg_catalog.pg_my_temp_schema() <> 0 THEN
        statement := pgaa.columns_for_like(statement);
    ELSIF tag = 'CREATE INDEX' AND statement ~* '^[^(]*[[:<:]]index[[:space:]]+(concurrently[[:space:]]+)?on[[:>:]]' THEN
        -- PostgreSQL may give it another name there, and a later statement would mean another index.
        statement := (SELECT pg_catalog.regexp_replace(statement, '[[:<:]]on[[:>:]]',
                                 pg_catalog.replace(pg_catalog.quote_ident(i.relname), '\', '\\') || ' ON', 'i')
                        FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
                        JOIN pg_catalog.pg_class AS i ON i.oid = c.objid AND i.relkind IN ('i', 'I')
                       LIMIT 1);
    ELSIF tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN
        statement := pgaa.with_version(tag, statement);
    ELSIF tag ~ '^(GRANT|REVOKE|ALTER|CREATE (POLICY|SCHEMA)|(CREATE|DROP) USER MAPPING|DROP OWNED)' THEN
        -- The session is another one there.
        statement := pg_catalog.regexp_replace(statement, pg_catalog.concat(
            '((?:[[:<:]](?:to|from|by|for|role|user|authorization)[[:space:]]+',
            CASE WHEN tag IN ('GRANT', 'REVOKE', 'DROP OWNED') THEN '|,[[:space:]]*' END, '))session_user[[:>:]]'),
            '\1' || pg_catalog.replace(pg_catalog.quote_ident(session_user), '\', '\\'), 'gi');
    END IF;
    IF tag = 'ALTER TABLE' AND pgaa.remembered('replaced') <> '' THEN
        PERFORM pgaa.publish_emptying(caller.author, caller.settings);
    END IF;
    owned := coalesce(objects, CASE WHEN tag !~ '^(DROP|GRANT|REVOKE|COMMENT)' THEN
                 ARRAY(SELECT c.objid FROM pg_catalog.pg_event_trigger_ddl_commands() AS c) END);
    IF tag = 'DROP OWNED' OR owned IS NOT NULL AND (
           tag <> 'CREATE TABLE' AND pgaa.have_new_owners(owned) OR pgaa.schemas_have_new_owners(objects)) THEN
        IF tag = 'CREATE SCHEMA' OR statement ~* '[[:<:]]owner[[:space:]]+to[[:>:]]' THEN
            PERFORM pgaa.note_owners(owned);
        ELSE
            PERFORM pgaa.publish_owners();
        END IF;
    END IF;
    PERFORM pgaa.record_change(caller.author, caller.settings, tag, statement,
        pg_catalog.string_to_array(nullif(pgaa.remembered('rewritten'), ''), pg_catalog.chr(10)));
    IF tag = 'ALTER TABLE' AND statement ~* '[[:<:]]type[[:>:]]' THEN
        PERFORM pgaa.spread_sequence(s.name) FROM pgaa.narrowed_sequences(objects) AS s(name);
    END IF;
    IF tag = 'ALTER TABLE' AND pg_catalog.concat(pgaa.remembered('values'),
                                    pgaa.remembered('replaced')) <> '' THEN
        PERFORM pgaa.publish_values(caller.author, caller.settings);
    END IF;
    IF tag = 'ALTER TABLE' AND pg_catalog.current_query() ~* '[[:<:]]detach[[:>:]].*[[:<:]]concurrently[[:>:]]' THEN
        PERFORM pgaa.record_change(caller.author, caller.settings, tag, c.statement, NULL)
           FROM pgaa.check_of_detached(pg_catalog.current_query()) AS c(statement)
          WHERE c.statement IS NOT NULL;
    END IF;
    IF tag = 'ALTER TABLE' OR tag = 'CREATE TABLE' OR queried THEN
        PERFORM pgaa.remember('columns', (
                    coalesce(nullif(pgaa.remembered('columns'), ''), '{}')::jsonb
                    || pg_catalog.jsonb_object_agg(c.oid, c.relnatts))::text)
           FROM pg_catalog.pg_class AS c
          WHERE c.oid = ANY (objects) AND c.relkind IN ('r', 'p')
         HAVING pg_catalog.count(*) > 0;
    END IF;
    IF pgaa.renames_tables(tag, statement) THEN
        PERFORM pgaa.remember('renamed', (coalesce(nullif(pgaa.remembered('renamed'), ''), '{}')::oid[] || objects)::text);
        PERFORM pgaa.rename_suspects();
    END IF;
    -- An index changes nothing of what this is about, and many statements are about no relation.
    IF tag <> 'CREATE INDEX' AND coalesce(objects, created) IS NOT NULL AND NOT pgaa.leaves_rows_alone(tag) THEN
        PERFORM pgaa.follow_change(tag, pgaa.with_heirs(objects), created, (SELECT l.ordinal FROM pgaa.local AS l));
    END IF;
    IF queried THEN
        PERFORM pgaa.put_rows_back(objects[1]);
    END IF;
END
$function$;

-- CONCURRENTLY commits in between, and what begin_change() has noted is gone. Such a statement is always sent
-- by itself. The other nodes drop and detach in the ordinary way, which takes a short lock.
CREATE FUNCTION pgaa.note_concurrent() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    sent record := pgaa.mask(pg_catalog.current_query(), pg_catalog.current_setting('pgaa.caller_strings') = 'off');
    context text;
BEGIN
    GET DIAGNOSTICS context = PG_CONTEXT;
    -- No function has run it: else the text is that of its caller.
    IF sent.masked !~* '^[[:space:];]*(create|drop|alter)[[:>:]].*[[:<:]]concurrently[[:>:]]'
       OR pg_catalog.split_part(context, pg_catalog.chr(10), -1) !~ 'end_(change|drop)[(][)]' THEN
        RAISE EXCEPTION 'the text of this statement was lost while it ran'
            USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Call no function in it that runs RESET ALL.';
    END IF;
    PERFORM pgaa.remember('depth', '1'), pgaa.remember('rewritten', ''),
            pgaa.remember('statement', pgaa.unmask(
                CASE WHEN sent.masked ~* '^[[:space:];]*create' THEN sent.masked
                     ELSE pg_catalog.regexp_replace(sent.masked, '[[:<:]]concurrently[[:>:]]', ' ', 'i') END, sent.parts));
END
$function$;

-- After a statement, on the node where it was run and on all others.
CREATE FUNCTION pgaa.follow_statement(tag text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
    SET plan_cache_mode = force_generic_plan
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    applied boolean := pg_catalog.current_setting('session_replication_role') = 'replica';
    author text := nullif(pg_catalog.current_setting('pgaa.author', true), '');
    depth int4 := coalesce(nullif(pgaa.remembered('depth'), ''), '0');
    relations oid[];
    found record;
BEGIN
    IF applied AND author IS NULL
       OR NOT applied AND (pgaa.stays_here(tag) OR pgaa.schema_is_local()) THEN
        IF NOT applied AND tag ~ '^ALTER' AND pg_catalog.current_query() ~* '[[:<:]]owner[[:space:]]+to[[:>:]]'
           AND EXISTS (SELECT FROM pg_catalog.pg_event_trigger_ddl_commands() AS c WHERE c.schema_name IS DISTINCT FROM 'pgaa') THEN
            -- It is to stay here.
            PERFORM pgaa.note_owners(pgaa.objects_in(pg_catalog.current_query()));
        END IF;
        RETURN;
    END IF;
    SELECT pg_catalog.count(*) FILTER (WHERE NOT t.temporary) AS permanent,
           pg_catalog.count(*) FILTER (WHERE t.temporary) AS temporary,
           pg_catalog.array_agg(coalesce(x.indrelid, c.objid)) FILTER (
               WHERE NOT t.temporary AND c.classid = 'pg_catalog.pg_class'::pg_catalog.regclass) AS objects,
           pg_catalog.array_agg(c.objid) FILTER (
               WHERE NOT t.temporary AND c.command_tag IN ('CREATE SEQUENCE', 'ALTER SEQUENCE')) AS created
      INTO found
      FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
      LEFT JOIN pg_catalog.pg_index AS x ON x.indexrelid = c.objid
     CROSS JOIN LATERAL (SELECT coalesce(c.schema_name, '') ~ '^pg_(temp|toast_temp)'
                                OR pg_catalog.pg_my_temp_schema() <> 0 AND pgaa.is_of_temporary(c.classid, c.objid)
                            OFFSET 0) AS t(temporary)
     WHERE coalesce(c.schema_name, '') NOT IN ('pgaa', 'pglogical');
    IF depth > 1 THEN
        -- The other nodes get the rows that the query has found, and don't run it.
        IF pgaa.remembered('outer') IN ('CREATE TABLE AS', 'SELECT INTO') AND found.permanent > 0 THEN
            RAISE EXCEPTION 'the query of this % changes the schema', pgaa.remembered('outer')
                USING ERRCODE = 'feature_not_supported', HINT = 'Call the function that does so in a statement before it.';
        END IF;
        PERFORM pgaa.remember('depth', (depth - 1)::text);
        RETURN;
    ELSIF depth = 0 AND NOT applied AND found.permanent > 0 THEN
        PERFORM pgaa.note_concurrent();
    END IF;
    IF applied AND coalesce(found.objects, found.created) IS NOT NULL AND NOT pgaa.leaves_rows_alone(tag) THEN
        relations := pgaa.with_heirs(found.objects);
        IF tag <> 'CREATE INDEX' THEN
            -- What this changes fires the event trigger again.
            PERFORM pg_catalog.set_config('pgaa.author', '', true);
            PERFORM pgaa.follow_change(tag, relations, found.created, author::int4);
            PERFORM pg_catalog.set_config('pgaa.author', author, true);
        END IF;
        PERFORM pgaa.note_changed_tables(relations);
    -- DROP is told by another event.
    ELSIF NOT applied AND (pgaa.names_no_objects(tag) OR found.permanent > 0 AND tag !~ '^DROP') THEN
        PERFORM pgaa.publish_change(tag, found.objects, found.created, found.temporary > 0);
    END IF;
    -- Until here, what these functions change belongs to the statement.
    PERFORM pgaa.remember('depth', '0');
END
$function$;
CREATE FUNCTION pgaa.end_change() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
    noted pg_catalog.text;
BEGIN
    IF pgaa.ignores_statement() THEN
        noted := pgaa.remember('ignored', '');
    ELSIF pgaa.remembered('ignored') OPERATOR(pg_catalog.=) 'check' THEN
        noted := pgaa.remember('ignored', '');
        IF TG_TAG OPERATOR(pg_catalog.=) 'CREATE INDEX' THEN
            PERFORM pgaa.refuse_untrusted_code() FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
              WHERE c.schema_name OPERATOR(pg_catalog.<>) 'pg_temp';
        END IF;
    ELSIF pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.<>) 'replica' THEN
        noted := pgaa.refuse_untrusted_code();
        noted := pgaa.note_settings();
        PERFORM pgaa.refuse_while_joining(TG_TAG, false);
        PERFORM pgaa.follow_statement(TG_TAG);
    ELSIF pg_catalog.current_setting('pgaa.author', true) OPERATOR(pg_catalog.<>) '' THEN
        PERFORM pgaa.follow_statement(TG_TAG);
    END IF;
END
$function$;

CREATE FUNCTION pgaa.follow_drop(tag text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
    SET plan_cache_mode = force_generic_plan
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    found record;
BEGIN
    IF tag !~ '^DROP' OR pgaa.names_no_objects(tag) OR pgaa.stays_here(tag) OR pgaa.schema_is_local() THEN
        RETURN;
    ELSIF coalesce(pgaa.remembered('depth'), '') IN ('', '0') THEN
        PERFORM pgaa.note_concurrent();
    ELSIF pgaa.remembered('depth') <> '1' THEN
        RETURN;
    END IF;
    SELECT pg_catalog.string_agg(o.object_identity, ', ') FILTER (WHERE NOT o.is_temporary) AS permanent,
           pg_catalog.bool_or(o.is_temporary) AS temporary
      INTO found
      FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
     WHERE o.original AND coalesce(o.schema_name, '') NOT IN ('pgaa', 'pglogical');
    IF found.permanent IS NOT NULL THEN
        PERFORM pgaa.remember('rewritten', (
                    SELECT coalesce(pg_catalog.string_agg(o.object_identity, pg_catalog.chr(10)), '')
                      FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
                     WHERE tag = 'DROP TABLE' AND o.object_type = 'table' AND NOT o.original
                       AND pg_catalog.strpos(o.object_identity, pg_catalog.chr(10)) = 0));
        -- The other nodes don't have the temporary ones.
        IF found.temporary THEN
            PERFORM pgaa.remember('statement', pg_catalog.concat_ws(' ', tag, found.permanent,
                pg_catalog.substring(pgaa.remembered('statement'), '(?i)cascade[[:space:];]*$')));
        END IF;
        PERFORM pgaa.publish_change(tag, NULL, NULL, false);
    END IF;
END
$function$;
CREATE FUNCTION pgaa.end_drop() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER AS $function$
BEGIN
    IF pgaa.ignores_statement() THEN
        RETURN;
    ELSIF EXISTS (SELECT FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
                   WHERE o.original AND NOT o.is_temporary) THEN
        PERFORM pgaa.note_settings(), pgaa.refuse_while_joining(TG_TAG, true);
        PERFORM pgaa.follow_drop(TG_TAG);
    END IF;
END
$function$;

-- Subscriptions of earlier versions transfer values in binary, and leave out tables without a primary key. Their workers
-- read this when they start again.
DO $upgrade$
DECLARE
    old record;
BEGIN
    FOR old IN
        UPDATE pglogical.subscription AS s
           SET sub_force_text_transfer = true, sub_replication_sets = '{default,default_insert_only,pgaa}'
         WHERE NOT s.sub_force_text_transfer
        RETURNING s.sub_name, s.sub_enabled
    LOOP
        IF old.sub_enabled THEN
            PERFORM pglogical.alter_subscription_disable(old.sub_name, false);
            PERFORM pglogical.alter_subscription_enable(old.sub_name, false);
        END IF;
    END LOOP;
END
$upgrade$;

-- They fire in the order of their names.
CREATE EVENT TRIGGER pgaa_schema_1 ON ddl_command_start EXECUTE FUNCTION pgaa.begin_change();
CREATE EVENT TRIGGER pgaa_schema_2 ON ddl_command_start WHEN TAG IN ('ALTER TABLE', 'ALTER SEQUENCE')
    EXECUTE FUNCTION pgaa.widen_sequences();
CREATE EVENT TRIGGER pgaa_schema_3 ON ddl_command_end EXECUTE FUNCTION pgaa.note_caller();
CREATE EVENT TRIGGER pgaa_schema_4 ON ddl_command_end EXECUTE FUNCTION pgaa.end_change();
CREATE EVENT TRIGGER pgaa_schema_5 ON sql_drop EXECUTE FUNCTION pgaa.note_caller();
CREATE EVENT TRIGGER pgaa_schema_6 ON sql_drop EXECUTE FUNCTION pgaa.end_drop();
CREATE EVENT TRIGGER pgaa_schema_7 ON table_rewrite EXECUTE FUNCTION pgaa.note_rewrite();
ALTER EVENT TRIGGER pgaa_schema_4 ENABLE ALWAYS
