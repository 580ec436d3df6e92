-- Keeps late rows out of views, partitioned and foreign tables that have the name of a former table: pglogical
-- would write into a file that doesn't exist.

CREATE OR REPLACE FUNCTION pgaa.leave_out() RETURNS trigger LANGUAGE plpgsql AS $function$
BEGIN
    RETURN NULL;
END
$function$;

-- PostgreSQL creates no such trigger for a view: it comes from an empty table.
CREATE OR REPLACE FUNCTION pgaa.guard_names(relations oid[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one record;
    twin oid;
BEGIN
    FOR one IN
        SELECT c.oid AS relation, pg_catalog.format('pgaa.guard_%s', c.oid) AS twin, c.relhasindex, c.relreplident
          FROM pg_catalog.pg_class AS c
         WHERE c.oid = ANY (relations) AND c.relkind IN ('v', 'm', 'p', 'f') AND c.relpersistence = 'p'
           AND pgaa.has_former_name(c.relname)
           AND NOT EXISTS (SELECT FROM pgaa.schema_guarded_name AS g WHERE g.relation = c.oid)
    LOOP
        EXECUTE pg_catalog.format('CREATE TABLE %1$s ();'
            'CREATE TRIGGER pgaa_leave_out BEFORE INSERT ON %1$s FOR EACH ROW EXECUTE FUNCTION pgaa.leave_out();'
            'ALTER TABLE %1$s ENABLE REPLICA TRIGGER pgaa_leave_out', one.twin);
        twin := one.twin::regclass;
        UPDATE pg_catalog.pg_depend AS d SET refobjid = one.relation
          FROM pg_catalog.pg_trigger AS t
         WHERE t.tgrelid = twin AND d.classid = 'pg_catalog.pg_trigger'::regclass AND d.objid = t.oid
           AND d.refclassid = 'pg_catalog.pg_class'::regclass AND d.refobjid = twin;
        UPDATE pg_catalog.pg_trigger AS t SET tgrelid = one.relation, tgisinternal = true WHERE t.tgrelid = twin;
        UPDATE pg_catalog.pg_class AS c
           SET relhastriggers = true, relhasindex = false,
               relreplident = CASE c.relkind WHEN 'p' THEN 'n' ELSE c.relreplident END
         WHERE c.oid = one.relation;
        INSERT INTO pgaa.schema_guarded_name (relation, indexed, identity)
        VALUES (one.relation, one.relhasindex, one.relreplident);
        EXECUTE 'DROP TABLE ' || one.twin;
    END LOOP;
END
$function$;

-- When no such row can arrive any more.
CREATE OR REPLACE FUNCTION pgaa.release_names() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    guarded pgaa.schema_guarded_name;
BEGIN
    FOR guarded IN DELETE FROM pgaa.schema_guarded_name AS g RETURNING g.* LOOP
        DELETE FROM pg_catalog.pg_depend AS d
         USING pg_catalog.pg_trigger AS t
         WHERE t.tgrelid = guarded.relation AND t.tgname = 'pgaa_leave_out'
           AND d.classid = 'pg_catalog.pg_trigger'::regclass AND d.objid = t.oid;
        DELETE FROM pg_catalog.pg_trigger AS t WHERE t.tgrelid = guarded.relation AND t.tgname = 'pgaa_leave_out';
        UPDATE pg_catalog.pg_class AS c
           SET relhasindex = guarded.indexed OR EXISTS (SELECT FROM pg_catalog.pg_index AS x WHERE x.indrelid = c.oid),
               relhastriggers = EXISTS (SELECT FROM pg_catalog.pg_trigger AS t WHERE t.tgrelid = c.oid),
               relreplident = CASE WHEN c.relkind = 'p' AND c.relreplident = 'n' THEN guarded.identity
                                   ELSE c.relreplident END
         WHERE c.oid = guarded.relation;
    END LOOP;
END
$function$;
