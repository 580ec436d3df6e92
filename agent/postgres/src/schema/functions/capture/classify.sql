-- What kind of statement fires an event trigger.

-- Statements that change nothing about the rows of the tables they name.
CREATE OR REPLACE FUNCTION pgaa.leaves_rows_alone(tag text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN tag OPERATOR(pg_catalog.=) ANY ('{COMMENT,GRANT,REVOKE,SECURITY LABEL}');
END
$function$;

-- Statements whose event triggers may be told of no objects.
CREATE OR REPLACE FUNCTION pgaa.names_no_objects(tag text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN tag OPERATOR(pg_catalog.=) ANY (ARRAY['DROP OWNED', 'ALTER PUBLICATION']);
END
$function$;

-- Does the mesh itself run the statement, for itself or for another node? If an application sets session_replication_role, the module hides
-- that from our functions (agent/module/src/session/statement/replica_role.rs).
CREATE OR REPLACE FUNCTION pgaa.is_own_statement() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica';
END
$function$;

-- Has anybody switched it off? Only superusers can: SET pgaa.replicate_schema = off.
CREATE OR REPLACE FUNCTION pgaa.schema_is_local() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    IF pg_catalog.current_setting('pgaa.replicate_schema', true) = 'off' THEN
        RETURN (SELECT r.rolsuper FROM pg_catalog.pg_roles AS r WHERE r.rolname = session_user);
    END IF;
    RETURN pgaa.is_repacking();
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
