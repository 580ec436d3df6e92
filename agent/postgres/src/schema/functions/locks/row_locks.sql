-- Row locks that hold across nodes. docs/design/row-locks.md

-- Is it an application's table that replicates, and whose locks nobody has turned off?
CREATE OR REPLACE FUNCTION pgaa.takes_locks(relation oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN pgaa.set_of(relation) IS NOT NULL
       AND EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = relation AND c.relnamespace <> 'pgaa'::regnamespace)
       AND NOT EXISTS (
               SELECT FROM pg_catalog.pg_description AS d
                WHERE d.objoid = ANY (relation || ARRAY(SELECT p.relid::oid FROM pg_catalog.pg_partition_ancestors(relation) AS p))
                  AND d.classoid = 'pg_catalog.pg_class'::regclass AND d.objsubid = 0 AND d.description ~* '@row_locks[(] *off *[)]');
END
$function$;

-- The module caches the answer until the table's definition or comment changes.
CREATE OR REPLACE FUNCTION pgaa.has_row_locks(relation oid) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN pgaa.takes_locks(relation) AND NOT pgaa.is_merged(relation);
END
$function$;

-- It must call only stable functions, so that LOCK TABLE takes no snapshot.
CREATE OR REPLACE FUNCTION pgaa.has_table_locks(relation oid) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pg_catalog.unnest(pgaa.with_heirs(ARRAY[relation])) AS h(oid) WHERE pgaa.takes_locks(h.oid));
END
$function$;

-- This node's number in the lock protocol. NULL on a clone of a node, which must not act for the original.
CREATE OR REPLACE FUNCTION pgaa.lock_node() RETURNS int8 LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN (SELECT ('x' || n.digits)::bit(32)::int8
              FROM pgaa.stream_nodes() AS n
             WHERE n.origin = 0 AND NOT EXISTS (SELECT FROM pgaa.local AS l WHERE l.server <> pgaa.server_identity()));
END
$function$;

-- The module replaces the next two bodies (agent/module/src/locks/). This one serves a peer's lock worker.
CREATE OR REPLACE FUNCTION pgaa.serve_locks() RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    RAISE EXCEPTION 'row locks across nodes need the current version of pgaa''s server module'
        USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'pgaa-agent status says how to load it.';
END
$function$;

-- The lock worker's report, as a JSON object.
CREATE OR REPLACE FUNCTION pgaa.lock_state(starts boolean) RETURNS text LANGUAGE plpgsql STRICT AS 'BEGIN RETURN NULL; END';

-- Has ALTER DATABASE turned the locks off, or with `for_any_role` also ALTER ROLE? The mesh's own processes ignore such settings.
CREATE OR REPLACE FUNCTION pgaa.are_row_locks_off(for_any_role boolean) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN EXISTS (
        SELECT FROM pg_catalog.pg_db_role_setting AS s CROSS JOIN LATERAL pg_catalog.unnest(s.setconfig) AS c(setting)
         WHERE (s.setrole = 0 OR for_any_role)
           AND s.setdatabase IN (0, (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = pg_catalog.current_database()))
           AND c.setting ~* '^pgaa[.]row_locks=(of|f|n|0)');
END
$function$;

-- The report of lock_state(), with the names of the nodes. The agent passes it on to `status`.
CREATE OR REPLACE FUNCTION pgaa.lock_report(starts boolean) RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    report jsonb := pgaa.lock_state(starts AND NOT pgaa.are_row_locks_off(false));
BEGIN
    RETURN report || pg_catalog.jsonb_build_object('names', (
        SELECT coalesce(pg_catalog.jsonb_object_agg(pg_catalog.lpad(pg_catalog.to_hex(n.number::int4), 8, '0'), s.name), '{}')
          FROM pgaa.heartbeat AS h
          JOIN pgaa.server AS s ON s.node = h.node
         -- As incarnation_number() in agent/core/src/ids.rs.
         CROSS JOIN LATERAL (SELECT ('x' || pg_catalog.left(h.node::text, 8))::bit(32) # ('x' || pg_catalog.left(h.epoch::text, 8))::bit(32)) AS n(number)));
END
$function$;

-- This node's sessions that wait for a lock across the nodes, once for each process that blocks them. A `blocking_pid` of 0 stands for
-- that node's apply workers, and -1 for a prepared transaction.
CREATE OR REPLACE FUNCTION pgaa.lock_waits()
    RETURNS TABLE (pid int4, kind text, relation text, waited interval, state text, blocking_node text, blocking_pid int4)
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
SELECT w.pid, w.kind, CASE WHEN w."table" <> '' THEN pg_catalog.format('%I.%I', w.schema, w."table") END, w.wait_ms * interval '1 ms', w.state,
       r.report -> 'names' ->> coalesce(b.node, w.granter), b.pid
  FROM pgaa.lock_report(false) AS r(report)
 CROSS JOIN LATERAL pg_catalog.jsonb_to_recordset(r.report -> 'waits')
       AS w(pid int4, kind text, schema text, "table" text, wait_ms int8, state text, granter text, blockers jsonb)
  LEFT JOIN LATERAL pg_catalog.jsonb_to_recordset(w.blockers) AS b(node text, pid int4) ON true
$function$;
