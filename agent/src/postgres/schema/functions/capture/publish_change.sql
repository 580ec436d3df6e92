-- Writes a statement in the form in which other nodes can run it.

-- A table that is created LIKE a temporary one gets its columns by their names: the other nodes don't have that one.
-- To be called with a search path that finds only temporary tables.
CREATE OR REPLACE FUNCTION pgaa.columns_for_like(statement text) RETURNS text LANGUAGE plpgsql STABLE AS $function$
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
CREATE OR REPLACE FUNCTION pgaa.check_of_detached(detaching text) RETURNS text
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

-- After a statement on the node where it was run: writes it for the others.
CREATE OR REPLACE FUNCTION pgaa.publish_change(tag text, objects oid[], created oid[], temporary boolean)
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
        PERFORM pgaa.follow_renamed_schemas() WHERE tag = 'ALTER SCHEMA';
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
