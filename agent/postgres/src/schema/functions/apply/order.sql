-- The order in which schema changes of other nodes run. docs/design/schema-order.md

-- The changes of other nodes that are here, and that the author of this one didn't know.
CREATE OR REPLACE FUNCTION pgaa.unknown_to(change pgaa.schema_change) RETURNS SETOF pgaa.schema_change
    LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN QUERY
    SELECT c.*
      FROM pg_catalog.jsonb_object_keys(pgaa.newest_changes() - change.node::text) AS n(node)
      JOIN pgaa.schema_change AS c
        ON c.node = n.node::uuid AND c.number > coalesce((change.known ->> n.node)::int8, 0);
END
$function$;

-- How a change of another node relates to those that are here: see ChangeOrder in agent/core/src/schema/order.rs.
CREATE OR REPLACE FUNCTION pgaa.order_of(change pgaa.schema_change) RETURNS text
    LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off SET jit = off
AS $function$
BEGIN
    IF EXISTS (SELECT FROM pgaa.schema_change AS c WHERE c.node = change.node AND c.number = change.number) THEN
        RETURN 'repeated';
    END IF;
    RETURN (SELECT CASE pg_catalog.min(u.term) < change.term WHEN true THEN 'overtaking' WHEN false THEN 'late'
                        ELSE 'next' END
              FROM pgaa.unknown_to(change) AS u);
END
$function$;

-- Fails unless this node has all schema changes that the author of this one had. A change can overtake them only if its WAL was written
-- without the receipts of causal order. Its apply worker then retries.
CREATE OR REPLACE FUNCTION pgaa.await_earlier(change pgaa.schema_change) RETURNS void
    LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_hashjoin = off SET enable_mergejoin = off AS $function$
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.jsonb_each_text(change.known) AS k(node, number)
                WHERE NOT EXISTS (SELECT FROM pgaa.schema_change AS c WHERE c.node = k.node::uuid AND c.number = k.number::int8)) THEN
        RAISE EXCEPTION 'schema change %/% waits for earlier ones (lease %)', change.node, change.number, change.after
            USING ERRCODE = 'PGAA2';
    END IF;
END
$function$;

-- Before a change of another node is run. Returns false if it was run already.
CREATE OR REPLACE FUNCTION pgaa.take_turn(change pgaa.schema_change, facts jsonb) RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pgaa.await_earlier(change);
    CASE pgaa.order_of(change)
    WHEN 'repeated' THEN
        RETURN false;
    WHEN 'late' THEN
        -- Somebody has run the migration again on another node. A second run may succeed and still do harm: it can drop
        -- the new table, or give two nodes the same range of a sequence.
        IF NOT pgaa.leaves_rows_alone(change.tag) AND NOT facts ? 'or_replace'
           -- The first setting is the search path.
           AND EXISTS (SELECT FROM pgaa.unknown_to(change) AS u
                        WHERE u.statement = change.statement AND u.settings[:1] = change.settings[:1]) THEN
            RAISE EXCEPTION 'another node has run this statement meanwhile: %', pg_catalog.left(change.statement, 200)
                USING ERRCODE = 'duplicate_object';
        END IF;
    ELSE
        NULL;
    END CASE;
    RETURN true;
END
$function$;

-- After it was run, because it may have waited for the locks of a change that its author didn't know.
CREATE OR REPLACE FUNCTION pgaa.note_order(change pgaa.schema_change) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pg_catalog.setval('pgaa.schema_run_at'::regclass, (pg_catalog.pg_current_wal_insert_lsn() - '0/0'::pg_lsn)::int8);
    IF pgaa.order_of(change) = 'overtaking' THEN
        INSERT INTO pgaa.schema_reordered (node) VALUES (change.node);
    END IF;
END
$function$;
