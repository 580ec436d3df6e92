-- The trigger through which the server module sees replicated updates and deletes.

-- Lets every change pass. In apply workers the module runs its own code instead (agent/module/src/trigger.rs).
CREATE OR REPLACE FUNCTION pgaa.keep_newer_v1() RETURNS trigger LANGUAGE plpgsql AS $function$
BEGIN
    IF TG_OP OPERATOR(pg_catalog.=) 'DELETE' THEN
        RETURN OLD;
    END IF;
    RETURN NEW;
END
$function$;

-- Tables whose trigger is missing or not set to ENABLE REPLICA. None without the module: the trigger would only slow
-- writers down. It doesn't ask the replication sets, because a joining node receives changes before it has filled them.
CREATE OR REPLACE FUNCTION pgaa.unprotected_tables() RETURNS SETOF oid LANGUAGE sql STABLE AS $function$
SELECT c.oid
  FROM pg_catalog.pg_class AS c
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
  JOIN pg_catalog.pg_index AS x ON x.indrelid = c.oid AND x.indisprimary
 WHERE pg_catalog.current_setting('pgaa.module_version', true) <> ''
   AND c.relkind = 'r' AND c.relpersistence = 'p'
   AND n.nspname NOT IN ('pg_catalog', 'pgaa', 'pglogical')
   AND NOT EXISTS (SELECT FROM pgaa.local AS l WHERE n.nspname = ANY (l.excluded_schemas))
   AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS e
                    WHERE e.classid = 'pg_catalog.pg_class'::regclass AND e.objid = c.oid AND e.deptype = 'e')
   AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger AS t
                    WHERE t.tgrelid = c.oid AND t.tgname = 'pgaa_keep_newer' AND (t.tgenabled = 'R' OR NOT t.tgisinternal))
$function$;

-- Creates or enables the trigger of these tables, which the caller has locked. It writes the catalog itself: CREATE
-- TRIGGER makes no internal trigger, fires event triggers, and blocks writers.
CREATE OR REPLACE FUNCTION pgaa.protect_tables(tables oid[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    -- ROW, BEFORE, DELETE and UPDATE in pg_trigger.tgtype.
    kind CONSTANT int2 := 1 + 2 + 8 + 16;
    called CONSTANT oid := pg_catalog.to_regproc('pgaa.keep_newer_v1');
    one oid;
    created oid;
BEGIN
    FOR one IN SELECT u.relation FROM pgaa.unprotected_tables() AS u(relation) WHERE u.relation = ANY (tables) LOOP
        UPDATE pg_catalog.pg_trigger AS t SET tgenabled = 'R'
         WHERE t.tgrelid = one AND t.tgname = 'pgaa_keep_newer' AND t.tgisinternal;
        IF NOT FOUND THEN
            created := pg_catalog.pg_nextoid('pg_catalog.pg_trigger', 'oid', 'pg_catalog.pg_trigger_oid_index');
            INSERT INTO pg_catalog.pg_trigger
                   (oid, tgrelid, tgparentid, tgname, tgfoid, tgtype, tgenabled, tgisinternal, tgconstrrelid,
                    tgconstrindid, tgconstraint, tgdeferrable, tginitdeferred, tgnargs, tgattr, tgargs)
            VALUES (created, one, 0, 'pgaa_keep_newer', called, kind, 'R', true, 0, 0, 0, false, false, 0, '', '');
            INSERT INTO pg_catalog.pg_depend (classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype)
            VALUES ('pg_catalog.pg_trigger'::regclass, created, 0, 'pg_catalog.pg_class'::regclass, one, 0, 'a'),
                   ('pg_catalog.pg_trigger'::regclass, created, 0, 'pg_catalog.pg_proc'::regclass, called, 0, 'n');
        END IF;
        -- This also makes all sessions read the table's triggers again.
        UPDATE pg_catalog.pg_class AS c SET relhastriggers = true WHERE c.oid = one;
    END LOOP;
END
$function$;

-- For the agent. The lock blocks neither readers nor writers. Autovacuum gives way after a second.
CREATE OR REPLACE FUNCTION pgaa.lock_and_protect(relation oid) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $function$
DECLARE
    name text := (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, relation, 0)).identity;
BEGIN
    IF name IS NOT NULL THEN
        EXECUTE pg_catalog.format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', name);
        PERFORM pgaa.protect_tables(ARRAY[relation]) WHERE pg_catalog.to_regclass(name) = relation;
    END IF;
EXCEPTION WHEN lock_not_available OR undefined_table OR invalid_schema_name THEN
    RETURN;
END
$function$;
