-- What the server module knows of the statement that fires an event trigger (agent/module/src/session/statement/). It replaces
-- all these bodies. Without it no statement has a text, so publish_change() refuses changes of permanent objects.

-- 1 for a statement that other nodes have to run, and more for one within it (of an extension's script, say), which they
-- run with it. 0 where there is nothing to do: for most statements about temporary tables, for example.
CREATE OR REPLACE FUNCTION pgaa.statement_depth() RETURNS int4 LANGUAGE plpgsql AS $function$
BEGIN
    RETURN 1;
END
$function$;

-- Does IF [NOT] EXISTS leave it nothing to do? Before the statement that is a forecast, and afterwards a fact.
CREATE OR REPLACE FUNCTION pgaa.statement_is_no_op() RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RETURN false; END';

-- Takes the statement's table locks on all nodes, and waits for those nodes' rows. docs/design/row-locks.md
CREATE OR REPLACE FUNCTION pgaa.lock_changed_tables(path text) RETURNS void LANGUAGE plpgsql STRICT AS 'BEGIN END';

-- What later event triggers run is no part of the statement.
CREATE OR REPLACE FUNCTION pgaa.close_statement() RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
END
$function$;

-- The facts of describe(), and these:
--   author, path         the role that runs it, and its search path
--   conversions          the text of USING for each retyped column, or an empty one
--   tag                  its command tag
--   triggered            a user's event trigger runs it
--   temporary, mixed     all of its relations are temporary or missing; some are temporary
--   mentions_temporary   it has no relations, and one of its names is that of a temporary one
CREATE OR REPLACE FUNCTION pgaa.statement_facts() RETURNS jsonb LANGUAGE plpgsql AS $function$
BEGIN
    RETURN '{"mentions_temporary": []}';
END
$function$;

-- Its text for other nodes: without comments, SESSION_USER as a role, and CONCURRENTLY or FINALIZE in DROP and DETACH. Elements that
-- are not NULL replace the word ON of an index without a name, the LIKE clauses of a table, or a computed bound.
CREATE OR REPLACE FUNCTION pgaa.statement_text(replacements text[] DEFAULT NULL) RETURNS text LANGUAGE plpgsql AS $function$
BEGIN
    RETURN NULL;
END
$function$;

-- The settings with which it began, as name=value; the search path is the first. Without `extended` only those that nodes
-- without the module can take. Custom settings are included if the statement may have read one.
CREATE OR REPLACE FUNCTION pgaa.statement_settings(extended boolean) RETURNS text[] LANGUAGE plpgsql STRICT AS $function$
BEGIN
    RETURN NULL;
END
$function$;

-- What PostgreSQL's parser finds in a text. Each fact is an array of strings, which is empty for a flag.
--   relations               those that it alters, indexes, drops, inserts into or grants rights on, quoted
--   names                   all its identifiers and keywords
--   defines, removes        constraints, indexes, partitions and types, without their schema
--   validates               constraints of VALIDATE CONSTRAINT
--   added, retyped          columns of ALTER TABLE
--   to_integer, to_bigint   retyped columns with smallint or integer, and with bigint; '' for ALTER SEQUENCE ... AS
--   calls, reads_state      the functions of USING; whether it has CURRENT_DATE, CURRENT_USER or the like
--   primary_key             it adds one, with these columns as far as it names them
--   identity, starts        the column, and the values of START and RESTART
--   limits                  it sets MINVALUE or MAXVALUE
--   old_name, new_name      of what it renames or moves to another schema
--   like, like_including    the tables of LIKE clauses, and of those that include something, quoted
--   attaches, detaches      the partition, quoted
--   computed_bound          the partition, quoted, if its bound has an expression
--   event_triggers          those that it defines or drops
--   flags                   cascade, concurrently, conditional (IF [NOT] EXISTS), finalizes, installs (an extension), large_object,
--                           no_data, or_replace, renames, renames_tables, sets_logged, sets_owner, using_index, version
CREATE OR REPLACE FUNCTION pgaa.describe(statement text, standard_strings boolean) RETURNS jsonb
    LANGUAGE plpgsql STABLE STRICT AS $function$
BEGIN
    RAISE EXCEPTION 'schema changes of other nodes can''t be run without pgaa''s server module'
        USING ERRCODE = 'config_file_error', HINT = 'pgaa-agent status says how to load it.';
END
$function$;

-- Sets name=value until the end of the transaction, with the rights of a role. It leaves the search path alone.
CREATE OR REPLACE FUNCTION pgaa.adopt_settings(role name, settings text[]) RETURNS void LANGUAGE plpgsql STRICT AS $function$
BEGIN
END
$function$;

-- Makes all sessions and WAL senders read the definition of a relation again.
CREATE OR REPLACE FUNCTION pgaa.invalidate_relation(relation oid) RETURNS void LANGUAGE plpgsql STRICT AS $function$
BEGIN
END
$function$;

-- Has a query of this transaction used the table?
CREATE OR REPLACE FUNCTION pgaa.has_queried(relation oid) RETURNS boolean LANGUAGE plpgsql STRICT AS 'BEGIN RETURN false; END';
