-- What kind of statement fires an event trigger, and which objects it names.

-- Statements that no other node has to run.
CREATE OR REPLACE FUNCTION pgaa.stays_here(tag text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN tag IN ('REFRESH MATERIALIZED VIEW', 'REINDEX', 'ALTER SUBSCRIPTION', 'DROP SUBSCRIPTION');
END
$function$;

-- Statements that change nothing about the rows of the tables they name.
CREATE OR REPLACE FUNCTION pgaa.leaves_rows_alone(tag text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN tag IN ('COMMENT', 'GRANT', 'REVOKE', 'SECURITY LABEL');
END
$function$;

-- Statements whose event triggers may be told of no objects.
CREATE OR REPLACE FUNCTION pgaa.names_no_objects(tag text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN tag OPERATOR(pg_catalog.=) ANY (ARRAY['DROP OWNED', 'ALTER PUBLICATION']);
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

-- The relation that a name means for the role that runs the statement, or did so on another node.
CREATE OR REPLACE FUNCTION pgaa.relation_in(path text, role text, name text) RETURNS oid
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

-- Does a statement give tables other names?
CREATE OR REPLACE FUNCTION pgaa.renames_tables(tag text, statement text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN tag IN ('ALTER TABLE', 'ALTER SCHEMA')
       AND statement ~* '[[:<:]](rename[[:space:]]+to|set[[:space:]]+schema)[[:>:]]';
END
$function$;

-- May another table get a name that a statement has taken from one? note_reused_names() looks for these among all
-- changes of a day.
CREATE OR REPLACE FUNCTION pgaa.frees_names(tag text, statement text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN tag IN ('DROP TABLE', 'DROP SCHEMA', 'DROP OWNED', 'DROP EXTENSION')
        OR tag IN ('ALTER TABLE', 'ALTER SCHEMA') AND pgaa.renames_tables(tag, statement);
END
$function$;

-- The relations, functions and types whose names occur in a statement, and perhaps others that are called like them.
CREATE OR REPLACE FUNCTION pgaa.objects_in(statement text) RETURNS oid[] LANGUAGE plpgsql STABLE AS $function$
DECLARE
    words name[] := pg_catalog.regexp_split_to_array(
        pg_catalog.concat(statement, ' ', pg_catalog.lower(statement)), '[^[:alnum:]_$]+');
BEGIN
    RETURN ARRAY(SELECT c.oid FROM pg_catalog.pg_class AS c WHERE c.relname = ANY (words)
                  UNION ALL SELECT f.oid FROM pg_catalog.pg_proc AS f WHERE f.proname = ANY (words)
                  UNION ALL SELECT t.oid FROM pg_catalog.pg_type AS t WHERE t.typname = ANY (words));
END
$function$;
