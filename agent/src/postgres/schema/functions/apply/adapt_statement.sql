-- What another node's statement needs, and this node may lack. agent/module/src/statement/adapt.rs changes the statement itself.

-- Fills materialized views that a statement reads. Their REFRESH may not have been run here yet.
CREATE OR REPLACE FUNCTION pgaa.fill_named_views(facts jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    empty record;
BEGIN
    FOR empty IN
        SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name, pg_catalog.pg_get_userbyid(c.relowner) AS owner
          FROM pg_catalog.pg_class AS c
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
         WHERE c.relkind = 'm' AND NOT c.relispopulated
           AND c.relname = ANY (pgaa.fact_values(facts, 'names')::name[])
         ORDER BY c.oid
    LOOP
        PERFORM FROM pgaa.run_as(empty.owner, NULL, 'REFRESH MATERIALIZED VIEW ' || empty.name, NULL, NULL, NULL);
    END LOOP;
END
$function$;

-- A role was dropped on one node, and another one did not know that yet when it ran this statement as the role, or named the
-- role in it. Creates such roles again, without LOGIN. `error` names one. Returns whether there were any.
CREATE OR REPLACE FUNCTION pgaa.revive_roles(facts jsonb, error text) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    name text;
    revived boolean := false;
BEGIN
    FOR name IN
        SELECT e.name FROM pgaa.role_ends() AS e
         WHERE pg_catalog.strpos(error, e.name) > 0
           AND (facts -> 'author' ? e.name OR facts -> 'names' ? e.name)
           AND NOT EXISTS (SELECT FROM pg_catalog.pg_roles AS r WHERE r.rolname = e.name)
    LOOP
        EXECUTE pg_catalog.format('CREATE ROLE %I', name);
        revived := true;
    END LOOP;
    RETURN revived;
END
$function$;
