-- The comment @merge(rows) on a unique index or its constraint. docs/design/merge.md

-- The marks of an index and its constraint, and of those that they are partitions of.
CREATE OR REPLACE FUNCTION pgaa.index_marks(index oid) RETURNS SETOF text LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN QUERY
    SELECT DISTINCT pg_catalog.lower(pg_catalog.btrim(m.found[1]))
      FROM pg_catalog.pg_index AS x
     CROSS JOIN LATERAL (SELECT 'pg_catalog.pg_class'::regclass, x.indexrelid
                          UNION ALL
                         SELECT 'pg_catalog.pg_constraint'::regclass, k.oid FROM pg_catalog.pg_constraint AS k
                          WHERE k.conrelid = x.indrelid AND k.conindid = x.indexrelid AND k.contype <> 'f') AS o(class, oid)
      JOIN pg_catalog.pg_description AS d ON d.objoid = o.oid AND d.classoid = o.class
     CROSS JOIN LATERAL pg_catalog.regexp_matches(d.description, '@merge[(]([^()]*)[)]', 'gi') AS m(found)
     WHERE x.indexrelid = ANY (index || ARRAY(SELECT p.relid::oid FROM pg_catalog.pg_partition_ancestors(index) AS p));
END
$function$;

-- NULL if the index can have the mark. A restored dump may add the table's key later.
CREATE OR REPLACE FUNCTION pgaa.why_no_merging(index oid) RETURNS text LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT CASE WHEN NOT x.indisunique OR x.indisexclusion THEN 'it is not unique'
                        WHEN NOT x.indimmediate THEN 'it is deferrable'
                        WHEN x.indisprimary THEN 'rows with one primary key are one row already' END
              FROM pg_catalog.pg_index AS x WHERE x.indexrelid = index);
END
$function$;

-- For the module, which also calls it as a table's owner.
CREATE OR REPLACE FUNCTION pgaa.merges_rows(index oid) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN 'rows' IN (SELECT pgaa.index_marks(index)) AND pgaa.why_no_merging(index) IS NULL;
END
$function$;

-- The tables that store the rows of a table.
CREATE OR REPLACE FUNCTION pgaa.leaves_of(relation oid) RETURNS SETOF oid LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN QUERY
    SELECT c.oid FROM pg_catalog.pg_class AS c
     WHERE c.relkind = 'r' AND c.oid = ANY (relation || ARRAY(SELECT p.relid::oid FROM pg_catalog.pg_partition_tree(relation) AS p));
END
$function$;

-- The table in which the key of this one is unique: itself, or the one that it is a partition of.
CREATE OR REPLACE FUNCTION pgaa.key_root(relation oid) RETURNS oid LANGUAGE plpgsql STABLE AS $function$
DECLARE
    root oid := pg_catalog.pg_partition_root(relation);
BEGIN
    RETURN CASE WHEN root IS NOT NULL AND pgaa.key_index(root) IS NOT NULL THEN root ELSE relation END;
END
$function$;

-- The columns that hold the key of a table, in the key's order: its own, and those that foreign keys lead from, also indirectly.
CREATE OR REPLACE FUNCTION pgaa.key_holders(root oid) RETURNS TABLE (leaf oid, columns name[], is_own_key boolean)
    LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN QUERY
    WITH RECURSIVE holder(relation, names, is_own) AS (
        SELECT root, pgaa.key_columns(root)::name[] COLLATE "C", true WHERE pgaa.key_index(root) IS NOT NULL
         UNION
        SELECT k.conrelid, m.names COLLATE "C", false
          FROM holder AS h
          JOIN pg_catalog.pg_constraint AS k ON k.contype = 'f' AND k.conparentid = 0
           AND k.confrelid = ANY (h.relation || ARRAY(SELECT p.relid::oid FROM pg_catalog.pg_partition_tree(h.relation) AS p))
         CROSS JOIN LATERAL (
               SELECT pg_catalog.array_agg(f.attname ORDER BY c.place)
                 FROM pg_catalog.unnest(h.names) WITH ORDINALITY AS c(name, place)
                 JOIN pg_catalog.pg_attribute AS r ON r.attrelid = k.confrelid AND r.attname = c.name
                 JOIN pg_catalog.pg_attribute AS f
                   ON f.attrelid = k.conrelid AND f.attnum = k.conkey[pg_catalog.array_position(k.confkey, r.attnum)]) AS m(names)
         WHERE pg_catalog.cardinality(m.names) = pg_catalog.cardinality(h.names)
    )
    SELECT DISTINCT l.oid, h.names, h.is_own FROM holder AS h CROSS JOIN LATERAL pgaa.leaves_of(h.relation) AS l(oid);
END
$function$;

-- For the module: where a table holds the keys of tables with the mark. For each it returns that table, 1 if it is its own key, the
-- number of columns, these columns, the tables that store the rows, and -1.
CREATE OR REPLACE FUNCTION pgaa.merged_references(holder oid) RETURNS int8[]
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    root oid;
    one record;
    numbers int8[] := '{}';
BEGIN
    FOR root IN
        WITH RECURSIVE referred(oid) AS (
            SELECT holder
             UNION
            SELECT k.confrelid FROM referred AS r JOIN pg_catalog.pg_constraint AS k ON k.conrelid = r.oid AND k.contype = 'f'
        )
        SELECT DISTINCT pgaa.key_root(r.oid) FROM referred AS r
         WHERE EXISTS (SELECT FROM pgaa.leaves_of(r.oid) AS l(oid) JOIN pg_catalog.pg_index AS x ON x.indrelid = l.oid
                        WHERE CASE WHEN x.indisunique AND NOT x.indisprimary THEN pgaa.merges_rows(x.indexrelid) END)
    LOOP
        FOR one IN SELECT h.* FROM pgaa.key_holders(root) AS h WHERE h.leaf = holder LOOP
            numbers := numbers || ARRAY[root::int8, one.is_own_key::int4, pg_catalog.cardinality(one.columns)]
                || ARRAY(SELECT a.attnum::int8 FROM pg_catalog.unnest(one.columns) WITH ORDINALITY AS c(name, place)
                           JOIN pg_catalog.pg_attribute AS a ON a.attrelid = holder AND a.attname = c.name ORDER BY c.place)
                || ARRAY(SELECT l.oid::int8 FROM pgaa.leaves_of(root) AS l(oid) WHERE NOT one.is_own_key OR l.oid = holder) || -1::int8;
        END LOOP;
    END LOOP;
    RETURN numbers;
END
$function$;

-- After a COMMENT on indexes or constraints of these tables, on every node. Workers then read the marks again.
CREATE OR REPLACE FUNCTION pgaa.follow_index_comments(tables oid[], is_author boolean) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    one record;
BEGIN
    IF is_author AND EXISTS (
        SELECT FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
          JOIN pg_catalog.pg_constraint AS k ON c.classid = 'pg_catalog.pg_constraint'::regclass AND k.oid = c.objid
         WHERE k.contype NOT IN ('p', 'u', 'x') AND pg_catalog.obj_description(k.oid, 'pg_constraint') ~* '@merge[(] *rows *[)]') THEN
        RAISE EXCEPTION '@merge(rows) needs a unique constraint or index' USING ERRCODE = 'invalid_table_definition';
    END IF;
    FOR one IN
        SELECT x.indexrelid::regclass AS name, m.mark, CASE
                   WHEN m.mark <> 'rows' THEN 'a unique index or constraint takes @merge(rows)'
                   WHEN pgaa.lacks_module() THEN 'it needs the server module on ' || pgaa.nodes_without_module()
                   ELSE pgaa.why_no_merging(x.indexrelid) END AS reason
          FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
          LEFT JOIN pg_catalog.pg_constraint AS k ON c.classid = 'pg_catalog.pg_constraint'::regclass AND k.oid = c.objid AND k.contype <> 'f'
          JOIN pg_catalog.pg_index AS x ON x.indexrelid = CASE c.classid WHEN 'pg_catalog.pg_class'::regclass THEN c.objid ELSE k.conindid END
         CROSS JOIN LATERAL pgaa.index_marks(x.indexrelid) AS m(mark)
         WHERE is_author
    LOOP
        IF one.reason IS NOT NULL THEN
            RAISE EXCEPTION '% can''t have @merge(%): %', one.name, one.mark, one.reason
                USING ERRCODE = 'invalid_table_definition', HINT = 'Correct that, or remove the mark.';
        END IF;
        RAISE NOTICE '%: rows that get one value on different nodes become one row, with the lower key', one.name;
    END LOOP;
    PERFORM pgaa.invalidate_relation(h.leaf)
       FROM pg_catalog.unnest(tables) AS t(oid) CROSS JOIN LATERAL pgaa.key_holders(pgaa.key_root(t.oid)) AS h;
END
$function$;
