-- The comments @merge(add) and @merge(columns). docs/design/merge.md

-- The marks of a table, and of those that it is a partition of. The table's own has no column.
CREATE OR REPLACE FUNCTION pgaa.merge_marks(relation oid) RETURNS TABLE (column_name name, mark text) LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN QUERY
    SELECT DISTINCT a.attname, pg_catalog.lower(pg_catalog.btrim(m.found[1]))
      FROM pg_catalog.pg_description AS d
     CROSS JOIN LATERAL pg_catalog.regexp_matches(d.description, '@merge[(]([^()]*)[)]', 'gi') AS m(found)
      LEFT JOIN pg_catalog.pg_attribute AS a ON a.attrelid = d.objoid AND a.attnum = d.objsubid
     WHERE d.objoid = ANY (relation || ARRAY(SELECT p.relid::oid FROM pg_catalog.pg_partition_ancestors(relation) AS p))
       AND d.classoid = 'pg_catalog.pg_class'::regclass;
END
$function$;

-- NULL if the column can be a counter.
CREATE OR REPLACE FUNCTION pgaa.why_no_counter(relation oid, column_name name) RETURNS text LANGUAGE plpgsql STABLE AS $function$
DECLARE
    a pg_catalog.pg_attribute := (SELECT c FROM pg_catalog.pg_attribute AS c WHERE c.attrelid = relation AND c.attname = column_name);
    base regtype := a.atttypid;
BEGIN
    WHILE EXISTS (SELECT FROM pg_catalog.pg_type AS t WHERE t.oid = base AND t.typtype = 'd') LOOP
        base := (SELECT t.typbasetype FROM pg_catalog.pg_type AS t WHERE t.oid = base);
    END LOOP;
    RETURN CASE
        WHEN base IN ('float4'::regtype, 'float8'::regtype) THEN 'sums of floating-point numbers depend on their order; use numeric'
        WHEN (base = ANY ('{int2,int4,int8,numeric,money}'::regtype[])) IS NOT TRUE THEN 'its type is none of smallint, integer, bigint, numeric and money'
        WHEN a.attgenerated <> '' OR a.attidentity <> '' THEN 'it is generated'
        WHEN EXISTS (SELECT FROM pg_catalog.pg_index AS x
                      WHERE x.indrelid = relation AND (x.indisunique OR x.indisexclusion) AND a.attnum = ANY (x.indkey[0:x.indnkeyatts - 1]))
            THEN 'it is part of a key'
        WHEN EXISTS (SELECT FROM pg_catalog.pg_constraint AS k WHERE k.conrelid = relation AND k.contype = 'f' AND a.attnum = ANY (k.conkey))
            THEN 'it is part of a foreign key'
        WHEN EXISTS (SELECT FROM pg_catalog.pg_partition_ancestors(relation) AS p
                       JOIN pg_catalog.pg_attribute AS c ON c.attrelid = p.relid AND c.attname = column_name
                       JOIN pg_catalog.pg_depend AS d ON d.classid = 'pg_catalog.pg_class'::regclass AND d.objid = p.relid AND d.objsubid = c.attnum
                      WHERE d.refobjid = p.relid AND d.deptype = 'i')
            THEN 'it is part of the partition key' END;
END
$function$;

-- Brings pgaa.merge_rule up to date. Returns whether the table's rule has changed.
CREATE OR REPLACE FUNCTION pgaa.follow_merges(followed oid) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    had pgaa.merge_rule := (SELECT r FROM pgaa.merge_rule AS r WHERE r.relation = followed::int8);
    wanted pgaa.merge_rule;
BEGIN
    SELECT followed::int8, NULL,
           coalesce(pg_catalog.array_agg(a.attnum ORDER BY a.attnum) FILTER (WHERE m.mark = 'add' AND pgaa.why_no_counter(followed, a.attname) IS NULL), '{}'),
           pg_catalog.bool_or(m.mark = 'columns' AND m.column_name IS NULL)
      INTO wanted
      FROM pgaa.merge_marks(followed) AS m
      LEFT JOIN pg_catalog.pg_attribute AS a ON a.attrelid = followed AND a.attname = m.column_name;
    IF wanted.by_column OR wanted.counters <> '{}' THEN
        wanted.key := ARRAY(SELECT pg_catalog.unnest(x.indkey[0:x.indnkeyatts - 1]) FROM pg_catalog.pg_index AS x
                             WHERE x.indrelid = followed AND x.indisprimary AND x.indimmediate AND NOT x.indisexclusion);
    END IF;
    IF had IS NULL AND wanted.key IS NULL OR had IS NOT DISTINCT FROM wanted THEN
        RETURN false;
    END IF;
    DELETE FROM pgaa.merge_rule AS r WHERE r.relation = followed::int8;
    INSERT INTO pgaa.merge_rule SELECT wanted.* WHERE wanted.key IS NOT NULL;
    PERFORM pgaa.invalidate_relation(followed);
    RETURN true;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.is_merged(merged oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pgaa.merge_rule AS r WHERE r.relation = merged::int8 AND r.key <> '{}');
END
$function$;

-- On the node that has changed these relations or their comments.
CREATE OR REPLACE FUNCTION pgaa.refuse_wrong_marks(relations oid[]) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT c.oid::regclass AS name, m.column_name, m.mark, CASE
                   WHEN (m.mark, m.column_name IS NULL) NOT IN (('add', false), ('columns', true))
                       THEN 'a column takes @merge(add), a table @merge(columns), and a unique constraint @merge(rows)'
                   WHEN pgaa.lacks_module() THEN 'it needs the server module on ' || pgaa.nodes_without_module()
                   WHEN m.mark = 'add' THEN pgaa.why_no_counter(c.oid, m.column_name) END AS reason
          FROM pg_catalog.pg_class AS c CROSS JOIN LATERAL pgaa.merge_marks(c.oid) AS m
         WHERE c.oid = ANY (relations) AND c.relkind IN ('r', 'p')
    LOOP
        CONTINUE WHEN one.reason IS NULL;
        RAISE EXCEPTION '% can''t have @merge(%): %', pg_catalog.concat_ws('.', one.name, pg_catalog.quote_ident(one.column_name)), one.mark, one.reason
            USING ERRCODE = 'invalid_table_definition', HINT = 'Correct that, or remove the mark.';
    END LOOP;
END
$function$;

-- A NULL has no difference to add. Some schemas, such as pgbench's, allow it in columns that never have one: their rows must show that.
-- A restored dump sets the comment before it has rows or a key, so a table without a key passes.
CREATE OR REPLACE FUNCTION pgaa.refuse_nullable_counter(relation oid, column_number int4) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    it record;
    has_values boolean;
BEGIN
    SELECT a.attname, pg_catalog.pg_get_userbyid(c.relowner) AS owner INTO it
      FROM pg_catalog.pg_attribute AS a
      JOIN pg_catalog.pg_class AS c ON c.oid = a.attrelid
      JOIN pg_catalog.pg_type AS t ON t.oid = a.atttypid
      JOIN pgaa.merge_rule AS r ON r.relation = c.oid::int8 AND r.key <> '{}' AND a.attnum = ANY (r.counters)
     WHERE a.attrelid = refuse_nullable_counter.relation AND a.attnum = column_number AND NOT a.attnotnull AND NOT t.typnotnull;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    -- This is a user's session, and the rollback restores the settings that pgaa.run_as() resets.
    BEGIN
        has_values := EXISTS (SELECT FROM pgaa.run_as(it.owner, NULL, pg_catalog.format(
            'SELECT $1 FROM %s HAVING pg_catalog.bool_and(%I IS NOT NULL)', relation::regclass, it.attname), '{}', '{}', '{}'));
        RAISE EXCEPTION 'undone' USING ERRCODE = 'PGAA1';
    EXCEPTION WHEN SQLSTATE 'PGAA1' THEN
        NULL;
    END;
    IF NOT has_values THEN
        RAISE EXCEPTION '%.% can''t have @merge(add): it allows NULL', relation::regclass, pg_catalog.quote_ident(it.attname)
            USING ERRCODE = 'invalid_table_definition', HINT = 'Set it NOT NULL first.';
    END IF;
    RAISE WARNING '%.% allows NULL, although no row has one', relation::regclass, pg_catalog.quote_ident(it.attname)
        USING DETAIL = 'Setting or replacing a NULL is no increment: the later write wins.', HINT = 'Set it NOT NULL.';
END
$function$;

-- After a COMMENT on these relations, on every node.
CREATE OR REPLACE FUNCTION pgaa.follow_comments(commented oid[], tells boolean) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    changed oid[] := ARRAY(SELECT c.oid FROM pg_catalog.pg_class AS c WHERE c.oid = ANY (pgaa.with_heirs(commented)) AND c.relkind IN ('r', 'p'));
    told record;
BEGIN
    -- For pgaa.has_row_locks().
    PERFORM pgaa.invalidate_relation(c.oid) FROM pg_catalog.unnest(changed) AS c(oid);
    changed := ARRAY(SELECT c.oid FROM pg_catalog.unnest(changed) AS c(oid) WHERE pgaa.follow_merges(c.oid));
    PERFORM pgaa.replicate_tables(ARRAY[c.oid]) FROM pg_catalog.unnest(changed) AS c(oid) WHERE pgaa.set_of(c.oid) IS NOT NULL;
    FOR told IN
        SELECT c.oid::regclass AS name, r.key, pg_catalog.concat_ws('; ', (
                   SELECT 'concurrent changes add up in ' || pg_catalog.string_agg(pg_catalog.quote_ident(a.attname), ', ' ORDER BY a.attnum)
                     FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = c.oid AND a.attnum = ANY (r.counters)),
                   CASE WHEN r.by_column THEN 'concurrent updates of different columns both stay' END) AS effect
          FROM pg_catalog.unnest(changed) AS c(oid) LEFT JOIN pgaa.merge_rule AS r ON r.relation = c.oid::int8
         WHERE tells AND c.oid = ANY (commented)
    LOOP
        RAISE NOTICE '%: %', told.name, CASE WHEN told.key IS NULL THEN 'nothing is merged any more, and the later of two concurrent updates wins'
                                             WHEN told.key = '{}' THEN 'once it has a primary key that is not deferrable, ' || told.effect
                                             ELSE told.effect END;
    END LOOP;
END
$function$;
