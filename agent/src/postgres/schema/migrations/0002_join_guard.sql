-- Migration 2: schema changes are refused while a node joins. Runs once, in a transaction.

-- Never replicated. The agent writes the joiner that holds this member's lease, and until when:
-- when the agent dies, the lease and its guard run out together.
CREATE TABLE pgaa.joining (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    joiner text NOT NULL,
    until timestamptz NOT NULL
);

-- Fails if a node joins, for a statement that changes something or (`dropping`) drops it: 0011_schema_changes.sql calls it
-- in event triggers. Objects of our own and pglogical's schema are nobody else's business, and a refreshed materialized
-- view is no change of structure.
CREATE FUNCTION pgaa.refuse_while_joining(tag text, dropping boolean) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    joining pgaa.joining;
    refused boolean;
BEGIN
    SELECT j.* INTO joining FROM pgaa.joining AS j
     WHERE j.until OPERATOR(pg_catalog.>) pg_catalog.clock_timestamp();
    IF NOT FOUND THEN
        RETURN;
    ELSIF dropping THEN
        refused := EXISTS (
            SELECT FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
             WHERE NOT o.is_temporary
               AND coalesce(o.schema_name, '') OPERATOR(pg_catalog.!~) '^(pgaa|pglogical)$|^pg_temp|^pg_toast');
    ELSE
        refused := EXISTS (
            SELECT FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
             WHERE coalesce(c.schema_name, '') OPERATOR(pg_catalog.!~) '^(pgaa|pglogical)$|^pg_temp|^pg_toast'
               AND c.command_tag OPERATOR(pg_catalog.<>) 'REFRESH MATERIALIZED VIEW');
    END IF;
    IF refused THEN
        RAISE EXCEPTION USING
            ERRCODE = 'object_in_use',
            MESSAGE = pg_catalog.format('%s: node %s is joining the mesh, and the schema can''t '
                                        'change meanwhile', tag, joining.joiner),
            HINT = 'Try again when it is ready: pgaa-agent status shows how far it has come.';
    END IF;
END
$function$
