-- The module calls it for a relation in the schemas pgaa and pglogical (agent/module/src/session/scaffolding/privileges.rs). `privileges`
-- has a bit for each of INSERT, SELECT, UPDATE and DELETE, from the lowest.
CREATE OR REPLACE FUNCTION pgaa.require_grant(relation oid, role oid, privileges int4) RETURNS void
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF EXISTS (
        SELECT w.privilege FROM (VALUES (1, 'INSERT'), (2, 'SELECT'), (4, 'UPDATE'), (8, 'DELETE')) AS w(mask, privilege) WHERE privileges & w.mask <> 0
        EXCEPT
        SELECT g.privilege_type
          FROM pg_catalog.pg_class AS c, pg_catalog.aclexplode(c.relacl) AS g
         WHERE c.oid = relation AND CASE g.grantee WHEN 0 THEN true ELSE pg_catalog.pg_has_role(role, g.grantee, 'USAGE') END)
    THEN
        RAISE EXCEPTION 'permission denied for %', pg_catalog.pg_describe_object('pg_class'::regclass, relation, 0)
            USING ERRCODE = 'insufficient_privilege',
                  DETAIL = 'pg_read_all_data and pg_write_all_data don''t apply to the schemas pgaa and pglogical.';
    END IF;
END
$function$;
