-- Replication reads the WAL, so a replicated table is logged. docs/design/schema-changes.md

-- The module calls it for a statement that says UNLOGGED, and ignores that word if this returns true.
CREATE OR REPLACE FUNCTION pgaa.replicates_tables_of(schema text) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN NOT pgaa.schema_is_local()
       AND EXISTS (SELECT FROM pg_catalog.pg_event_trigger AS t WHERE t.evtname = 'pgaa_schema_1')
       AND NOT EXISTS (SELECT FROM pgaa.local AS l WHERE schema = ANY (l.excluded_schemas));
END
$function$;

-- The unlogged relations that would be replicated otherwise.
CREATE OR REPLACE FUNCTION pgaa.unlogged_relations() RETURNS SETOF pg_catalog.pg_class LANGUAGE sql STABLE AS $function$
SELECT c.*
  FROM pg_catalog.pg_class AS c
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
  JOIN pgaa.local AS l ON n.nspname <> ALL (l.excluded_schemas)
 WHERE c.relpersistence = 'u' AND n.nspname NOT IN ('pgaa', 'pglogical') AND NOT pgaa.is_kept_by_extension(c.oid)
$function$;

-- Makes a relation logged. The caller's transaction must do the same for the unlogged tables that it refers to.
CREATE OR REPLACE FUNCTION pgaa.log_relation(relation oid) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    has_received boolean;
    keys oid[];
    parents oid[];
BEGIN
    IF (SELECT c.relkind FROM pg_catalog.pg_class AS c WHERE c.oid = relation) = 'S' THEN
        EXECUTE pg_catalog.format('ALTER SEQUENCE %s SET LOGGED', relation::regclass);
        RETURN;
    END IF;
    EXECUTE pg_catalog.format('LOCK TABLE ONLY %s', relation::regclass);
    EXECUTE pg_catalog.format('SELECT true FROM ONLY %s AS t WHERE (pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident <> 0 LIMIT 1',
                              relation::regclass) INTO has_received;
    -- The rewrite makes other nodes' rows look like this node's. So none are sent, and the table is compared instead.
    PERFORM pgaa.mark_unverified(relation, 'unsent') WHERE has_received;
    -- SET LOGGED allows a reference to the table itself, and checks no rows. Creating the keys again would, and would lose their comments.
    SELECT pg_catalog.array_agg(k.oid), pg_catalog.array_agg(k.confrelid) INTO keys, parents
      FROM pg_catalog.pg_constraint AS k JOIN pg_catalog.pg_class AS p ON p.oid = k.confrelid
     WHERE k.conrelid = relation AND p.relpersistence = 'u';
    UPDATE pg_catalog.pg_constraint AS k SET confrelid = relation WHERE k.oid = ANY (keys);
    EXECUTE pg_catalog.format('ALTER TABLE %s SET LOGGED', relation::regclass);
    UPDATE pg_catalog.pg_constraint AS k SET confrelid = parents[pg_catalog.array_position(keys, k.oid)] WHERE k.oid = ANY (keys);
END
$function$;

-- On this node, makes one unlogged relation logged that predates the mesh or its upgrade, or all tables in one cycle of foreign keys.
-- Returns their names, or NULL if none is due.
-- Once all nodes have a table logged, each agent adds it to replication, and sends its own rows.
CREATE OR REPLACE FUNCTION pgaa.log_older_relation() RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET session_replication_role = replica AS $function$
DECLARE
    chosen oid[];
BEGIN
    IF (SELECT l.keeps_unlogged FROM pgaa.local AS l) OR NOT pgaa.do_all_run_module(9)
       OR EXISTS (SELECT FROM pgaa.joining AS j WHERE j.until > pg_catalog.clock_timestamp()) THEN
        RETURN NULL;
    END IF;
    -- A partitioned table has no storage, and SET LOGGED leaves it as it is.
    UPDATE pg_catalog.pg_class AS c SET relpersistence = 'p' FROM pgaa.unlogged_relations() AS u WHERE u.oid = c.oid AND u.relkind IN ('p', 'I');
    -- A logged table can't refer to an unlogged one. So choose the table whose foreign keys reach the fewest unlogged tables: none, or only
    -- those of its own cycle.
    WITH RECURSIVE due AS MATERIALIZED (
        SELECT u.oid, u.relkind, u.relpages FROM pgaa.unlogged_relations() AS u WHERE u.relkind IN ('r', 'S')
    ), reached (start, relation) AS (
        SELECT d.oid, d.oid FROM due AS d
         UNION
        SELECT r.start, p.oid
          FROM reached AS r
          JOIN pg_catalog.pg_constraint AS k ON k.conrelid = r.relation
          JOIN pg_catalog.pg_class AS p ON p.oid = k.confrelid AND p.relpersistence = 'u'
    )
    SELECT pg_catalog.array_agg(r.relation ORDER BY r.relation) INTO chosen
      FROM reached AS r JOIN due AS s ON s.oid = r.start LEFT JOIN due AS d ON d.oid = r.relation
     GROUP BY s.oid, s.relkind, s.relpages
    HAVING pg_catalog.every(d.oid IS NOT NULL)
     -- A table's sequences change with it.
     ORDER BY s.relkind = 'S', pg_catalog.count(*), s.relpages
     LIMIT 1;
    IF NOT FOUND THEN
        UPDATE pgaa.local SET keeps_unlogged = true;
        RETURN NULL;
    END IF;
    PERFORM pgaa.log_relation(c.relation) FROM pg_catalog.unnest(chosen) AS c(relation);
    RETURN pg_catalog.array_to_string(chosen::regclass[], ', ');
END
$function$;
