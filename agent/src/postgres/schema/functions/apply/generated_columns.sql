-- Where an arriving row lacks a generated column, pglogical 2.4 evaluates its expression without a row, and the
-- server crashes. Until no such row can arrive, the expression has another branch for pglogical, which reads nothing.

-- Is this session about to add columns to an arriving row? IMMUTABLE is not true: so the planner asks, and leaves out the
-- branch that isn't taken. The server module replaces this body.
CREATE OR REPLACE FUNCTION pgaa.fills_defaults() RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica'
       AND coalesce(pg_catalog.current_setting('pgaa.runs_as', true), '') OPERATOR(pg_catalog.=) ''
       AND EXISTS (SELECT FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()) AS a
                    WHERE a.backend_type OPERATOR(pg_catalog.~) '^pglogical apply');
END
$function$;

-- The expression with or without the other branch. The server module replaces this body (agent/module/src/generated.rs).
CREATE OR REPLACE FUNCTION pgaa.with_guard(expression pg_node_tree, guarded boolean) RETURNS pg_node_tree
    LANGUAGE plpgsql STRICT AS $function$
BEGIN
    RAISE EXCEPTION 'generated columns can''t be changed in a mesh without pgaa''s server module'
        USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'pgaa-agent status says how to load it.';
END
$function$;

-- Gives the generated columns of these tables the other branch, also to those that have just got a copy of it: by LIKE, or by
-- another type. No command changes an expression without rewriting the table.
CREATE OR REPLACE FUNCTION pgaa.guard_generated(relations oid[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one record;
BEGIN
    -- pglogical can't apply rows of these tables by itself either.
    PERFORM pgaa.guard_deferrable(relations);
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = ANY (relations) AND a.attgenerated = 's') THEN
        RETURN;
    END IF;
    FOR one IN
        SELECT d.oid, d.adrelid, d.adnum, pgaa.with_guard(d.adbin, false) AS plain, pgaa.with_guard(d.adbin, true) AS guarded
          FROM pg_catalog.pg_class AS c
          JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid AND a.attgenerated = 's' AND NOT a.attisdropped
          JOIN pg_catalog.pg_attrdef AS d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
          LEFT JOIN pgaa.schema_generated AS g ON g.relation = a.attrelid AND g.attnum = a.attnum
         WHERE c.oid = ANY (relations) AND c.relpersistence <> 't'
           -- A partitioned table needs no such branch, but must lose a copied one together with its partitions.
           AND (c.relkind = 'r' OR c.relkind = 'p' AND pg_catalog.strpos(
                    d.adbin::text, pg_catalog.format(':funcid %s ', 'pgaa.fills_defaults'::regproc::oid)) > 0)
           AND g.guarded::text IS DISTINCT FROM d.adbin::text
    LOOP
        INSERT INTO pgaa.schema_generated (relation, attnum, expression, guarded)
        VALUES (one.adrelid, one.adnum, one.plain, one.guarded)
            ON CONFLICT (relation, attnum) DO UPDATE SET expression = one.plain, guarded = one.guarded;
        UPDATE pg_catalog.pg_attrdef AS d SET adbin = one.guarded WHERE d.oid = one.oid;
        PERFORM pgaa.forget_expressions(one.adrelid);
    END LOOP;
END
$function$;

-- Sessions read the expressions of a table again when one of its columns changes.
CREATE OR REPLACE FUNCTION pgaa.forget_expressions(changed oid) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
UPDATE pg_catalog.pg_attribute AS a SET attname = a.attname WHERE a.attrelid = changed AND a.attgenerated = 's'
$function$;

-- When no late row can arrive any more: generated columns and guarded names are as they were defined again. Returns how
-- many tables had such columns.
CREATE OR REPLACE FUNCTION pgaa.restore_generated() RETURNS int8
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    changed oid;
    restored int8 := 0;
BEGIN
    PERFORM pgaa.release_names();
    FOR changed IN SELECT DISTINCT g.relation FROM pgaa.schema_generated AS g LOOP
        IF EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = changed) THEN
            EXECUTE pg_catalog.format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE', changed::regclass);
        END IF;
        UPDATE pg_catalog.pg_attrdef AS d SET adbin = g.expression
          FROM pgaa.schema_generated AS g
          JOIN pg_catalog.pg_attribute AS a ON a.attrelid = g.relation AND a.attnum = g.attnum AND a.attgenerated = 's'
         WHERE g.relation = changed AND d.adrelid = g.relation AND d.adnum = g.attnum AND d.adbin::text = g.guarded::text;
        PERFORM pgaa.forget_expressions(changed);
        DELETE FROM pgaa.schema_generated AS g WHERE g.relation = changed;
        restored := restored + 1;
    END LOOP;
    RETURN restored;
END
$function$;

-- The same, if these are still all schema changes that are here. Others, also those that are under way, have guarded more.
CREATE OR REPLACE FUNCTION pgaa.restore_after(changes int8) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    LOCK TABLE pgaa.schema_guarded_name, pgaa.schema_generated IN SHARE ROW EXCLUSIVE MODE NOWAIT;
    IF changes <> (SELECT coalesce(pg_catalog.sum(n.newest), 0)
                     FROM (SELECT pg_catalog.max(c.number) AS newest FROM pgaa.schema_change AS c GROUP BY c.node) AS n) THEN
        RETURN false;
    END IF;
    PERFORM pgaa.restore_generated();
    RETURN true;
END
$function$;
