-- Migration 5: roles drop the replicated tables that they own. Runs once, in a transaction.

-- pglogical refuses DROP TABLE without CASCADE for a table in a replication set, because the
-- membership depends on the table. It goes by the behaviour (RESTRICT or CASCADE) of the last DROP
-- that the session began. This one drops nothing, and is the last when the role's own DROP goes on:
-- pglogical then drops the membership with the table, and PostgreSQL itself still goes by what
-- the role has written. Event triggers don't fire for DROP EVENT TRIGGER, so nothing recurses.
CREATE FUNCTION pgaa.drop_memberships() RETURNS event_trigger
    LANGUAGE plpgsql SET client_min_messages = warning
AS $function$
BEGIN
    DROP EVENT TRIGGER IF EXISTS pgaa_never_created CASCADE;
END
$function$;
-- The commands that drop tables and sequences, or extensions and schemas with them.
CREATE EVENT TRIGGER pgaa_drop_memberships ON ddl_command_start
    WHEN TAG IN ('DROP TABLE', 'DROP SEQUENCE', 'DROP SCHEMA', 'DROP EXTENSION', 'DROP OWNED')
    EXECUTE FUNCTION pgaa.drop_memberships()
