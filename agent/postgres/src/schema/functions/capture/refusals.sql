-- Schema changes that the mesh can't take.

-- Fails if a node joins, for a statement that changes something or (`dropping`) drops it: end_change.sql calls it
-- in event triggers. Objects of our own and pglogical's schema are nobody else's business, and a refreshed materialized
-- view is no change of structure. Outside of event triggers `dropping` is NULL.
CREATE OR REPLACE FUNCTION pgaa.refuse_while_joining(tag text, dropping boolean) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    joining pgaa.joining;
    refused boolean;
BEGIN
    SELECT j.* INTO joining FROM pgaa.joining AS j
     WHERE j.until OPERATOR(pg_catalog.>) pg_catalog.clock_timestamp();
    IF NOT FOUND OR pgaa.is_repacking() THEN
        RETURN;
    ELSIF dropping IS NULL THEN
        refused := true;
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
$function$;

-- Rails, Prisma and others take an advisory lock, so that a second migration waits and then finds nothing to do. With pgaa.row_locks off,
-- that lock holds on one node only. So a second migration on another node is aborted at its first statement if the last holder of the lease
-- has just run the same one. Otherwise the two would take turns, and both could fail.
CREATE OR REPLACE FUNCTION pgaa.refuse_repeated_migration(next text) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    IF pg_catalog.current_setting('pgaa.row_locks', true) = 'on' OR NOT EXISTS (
           -- Some take it in a second session.
           SELECT FROM pg_catalog.pg_locks AS l
             JOIN pg_catalog.pg_stat_activity AS a ON a.pid = l.pid AND a.usename = session_user
            WHERE l.locktype = 'advisory') THEN
        RETURN;
    ELSIF EXISTS (
           SELECT FROM pgaa.schema_term AS t
             JOIN pgaa.schema_lease_after AS a ON a.last_value = t.term
             JOIN pgaa.local AS l ON l.node <> t.node
             JOIN pgaa.schema_change AS c ON c.node = t.node AND c.term = t.term
            WHERE c.statement = next AND t.ended_at > pg_catalog.transaction_timestamp() - interval '2 s') THEN
        RAISE EXCEPTION 'another node has just run this statement: the same migration runs there'
            USING ERRCODE = 'serialization_failure', DETAIL = 'With pgaa.row_locks off, advisory locks hold on one node only.',
                  HINT = 'Run the migration again when the other one has ended. Connect all migrations to one node to avoid this.';
    END IF;
END
$function$;

-- A permanent object that uses a temporary one can't be created on the other nodes, and vanishes with this session.
CREATE OR REPLACE FUNCTION pgaa.refuse_temporary_dependency() RETURNS void LANGUAGE plpgsql STABLE AS $function$
DECLARE
    wrong record;
BEGIN
    WITH RECURSIVE passing(class, object) AS (
        SELECT 'pg_catalog.pg_namespace'::regclass::oid, pg_catalog.pg_my_temp_schema()
         UNION
        SELECT d.classid, d.objid FROM passing AS p JOIN pg_catalog.pg_depend AS d ON (d.refclassid, d.refobjid) = (p.class, p.object)
         WHERE d.deptype <> 'n' OR p.class = 'pg_catalog.pg_namespace'::regclass
    )
    SELECT d.* INTO wrong FROM passing AS p JOIN pg_catalog.pg_depend AS d ON (d.refclassid, d.refobjid) = (p.class, p.object)
     WHERE pg_catalog.age(d.xmin) <= 0 AND (d.classid, d.objid) NOT IN (SELECT q.class, q.object FROM passing AS q)
     LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION '% is permanent, and depends on the temporary %', pg_catalog.pg_describe_object(wrong.classid, wrong.objid, wrong.objsubid),
                        pg_catalog.pg_describe_object(wrong.refclassid, wrong.refobjid, 0)
            USING ERRCODE = 'feature_not_supported', HINT = 'The other nodes don''t have that. Create both in pg_temp, or neither.';
    END IF;
END
$function$;
