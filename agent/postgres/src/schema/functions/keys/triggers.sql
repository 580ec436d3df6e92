-- The triggers through which the server module sees updates and deletes.

-- Lets every change of our own tables pass. In apply workers the module runs its own code instead
-- (agent/module/src/apply/writer/verdict.rs).
CREATE OR REPLACE FUNCTION pgaa.keep_newer_v1() RETURNS trigger LANGUAGE plpgsql AS $function$
BEGIN
    IF TG_OP OPERATOR(pg_catalog.=) 'DELETE' THEN
        RETURN OLD;
    END IF;
    RETURN NEW;
END
$function$;

-- The module drops the trigger `replaced`, and creates an internal one BEFORE UPDATE OR DELETE unless `enabled` is NULL.
-- Without the module a trigger would only slow writers down.
CREATE OR REPLACE FUNCTION pgaa.replace_trigger(relation oid, prefix name, called oid, enabled "char", replaced oid)
    RETURNS void LANGUAGE plpgsql AS 'BEGIN END';

-- The triggers of a table that are missing, disabled or no longer wanted. No user's table wants `pgaa_keep_newer`.
CREATE OR REPLACE FUNCTION pgaa.wrong_triggers(relation oid)
    RETURNS TABLE (prefix name, called oid, enabled "char", replaced oid) LANGUAGE plpgsql STABLE AS $function$
DECLARE
    sends boolean := pgaa.set_of(relation) IS NOT DISTINCT FROM 'default_insert_only';
BEGIN
    RETURN QUERY
    SELECT w.prefix::name, w.called::oid, w.enabled::"char", t.oid
      FROM (VALUES ('pgaa_keep_newer', 'pgaa.keep_newer_v1'::regproc, NULL),
                   ('~pgaa_send', 'pgaa.send_row_change'::regproc, CASE WHEN sends THEN 'A' END)) AS w(prefix, called, enabled)
      JOIN pg_catalog.pg_class AS c ON c.oid = relation
      LEFT JOIN pg_catalog.pg_trigger AS t ON t.tgrelid = relation AND t.tgisinternal AND t.tgfoid = w.called
     WHERE t.tgenabled::text IS DISTINCT FROM w.enabled AND (c.relpersistence = 'p' OR t.oid IS NOT NULL);
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.protect_tables(tables oid[]) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pgaa.replace_trigger(t.relation, w.prefix, w.called, w.enabled, w.replaced)
       FROM pg_catalog.unnest(tables) AS t(relation)
      CROSS JOIN LATERAL pgaa.wrong_triggers(t.relation) AS w;
END
$function$;

-- The tables of users that can be replicated.
CREATE OR REPLACE FUNCTION pgaa.replicable_tables() RETURNS SETOF oid LANGUAGE sql STABLE AS $function$
SELECT c.oid
  FROM pg_catalog.pg_class AS c
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 WHERE c.relkind = 'r' AND c.relpersistence = 'p'
   AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'pgaa', 'pglogical') AND n.oid <> pgaa.repack_schema()
   AND NOT EXISTS (SELECT FROM pgaa.local AS l WHERE n.nspname = ANY (l.excluded_schemas))
   AND (NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS e
                     WHERE e.classid = 'pg_catalog.pg_class'::regclass AND e.objid = c.oid AND e.deptype = 'e')
        OR c.oid = ANY ((SELECT pgaa.configuration_tables())::oid[]))
$function$;

-- An ordinary table needs no trigger, and is left out before the costly call.
CREATE OR REPLACE FUNCTION pgaa.unprotected_tables() RETURNS SETOF oid LANGUAGE sql STABLE AS $function$
SELECT t.relation
  FROM (SELECT pgaa.replicable_tables()
        EXCEPT
        (SELECT m.set_reloid::oid
           FROM pglogical.replication_set AS s JOIN pglogical.replication_set_table AS m ON m.set_id = s.set_id
          WHERE s.set_name = 'default'
         EXCEPT
         SELECT g.tgrelid FROM pg_catalog.pg_trigger AS g
          WHERE g.tgfoid IN ('pgaa.keep_newer_v1'::regproc, 'pgaa.send_row_change'::regproc))
        OFFSET 0) AS t(relation)
 WHERE (SELECT pgaa.has_module()) AND EXISTS (SELECT FROM pgaa.wrong_triggers(t.relation))
$function$;

-- For the agent. The first lock blocks nobody, and autovacuum gives way to it after a second. The trigger's own lock
-- blocks writers, so it isn't waited for long.
CREATE OR REPLACE FUNCTION pgaa.lock_and_protect(relation oid) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $function$
DECLARE
    name text := (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, relation, 0)).identity;
BEGIN
    IF name IS NOT NULL THEN
        EXECUTE pg_catalog.format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', name);
        SET LOCAL lock_timeout = '200ms';
        PERFORM pgaa.mark_unverified(relation, 'unsent') FROM pgaa.wrong_triggers(relation) AS w WHERE w.enabled = 'A';
        PERFORM pgaa.follow_merges(relation), pgaa.protect_tables(ARRAY[relation]) WHERE pg_catalog.to_regclass(name) = relation;
    END IF;
EXCEPTION WHEN lock_not_available OR undefined_table OR invalid_schema_name THEN
    RETURN;
END
$function$;
