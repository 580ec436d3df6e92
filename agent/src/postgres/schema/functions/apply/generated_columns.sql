-- Where an arriving row lacks a generated column, pglogical 2.4 evaluates its expression without a row, and the
-- server crashes. Until no such row can arrive, the expression has another branch for pglogical, which reads nothing.

-- Is this session about to add columns to an arriving row? IMMUTABLE is not true: so the planner asks, and leaves out the
-- branch that isn't taken.
CREATE OR REPLACE FUNCTION pgaa.fills_defaults() RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica'
       AND coalesce(pg_catalog.current_setting('pgaa.runs_as', true), '') OPERATOR(pg_catalog.=) ''
       AND EXISTS (SELECT FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()) AS a
                    WHERE a.backend_type OPERATOR(pg_catalog.~) '^pglogical apply');
END
$function$;

-- Gives generated columns other expressions. There is no command for it that doesn't write the table anew: they come from
-- an empty table with the same columns.
CREATE OR REPLACE FUNCTION pgaa.write_expressions(changed oid, columns int2[], expressions text[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    twin text := pg_catalog.concat('pgaa.generated_', changed);
BEGIN
    EXECUTE (
        SELECT pg_catalog.format('CREATE TABLE %s (%s)', twin, pg_catalog.string_agg(
                   CASE WHEN a.attisdropped THEN pg_catalog.format('"dropped %s" int4', a.attnum)
                        ELSE pg_catalog.concat(pg_catalog.quote_ident(a.attname), ' ',
                                 pg_catalog.format_type(a.atttypid, a.atttypmod),
                                 ' COLLATE ' || nullif(a.attcollation, 0)::regcollation::text,
                                 ' GENERATED ALWAYS AS (' || e.text || ') STORED') END, ', ' ORDER BY a.attnum))
          FROM pg_catalog.pg_attribute AS a
          LEFT JOIN ROWS FROM (pg_catalog.unnest(columns), pg_catalog.unnest(expressions)) AS e(attnum, text)
                 ON e.attnum = a.attnum
         WHERE a.attrelid = changed AND a.attnum > 0);
    UPDATE pg_catalog.pg_attrdef AS d SET adbin = t.adbin
      FROM pg_catalog.pg_attrdef AS t
     WHERE t.adrelid = twin::regclass AND d.adrelid = changed AND d.adnum = t.adnum;
    PERFORM pgaa.forget_expressions(changed);
    EXECUTE 'DROP TABLE ' || twin;
END
$function$;

-- Gives the generated columns of these tables the other branch, also to those that have just got a copy of it: by LIKE, or by
-- another type. PostgreSQL runs functions to judge an expression, as the superuser: so those with functions of ordinary
-- roles, which are refused unless these are trusted, are left alone.
CREATE OR REPLACE FUNCTION pgaa.guard_generated(relations oid[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    trusted boolean := pgaa.trusts_table_owners();
    one record;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = ANY (relations) AND a.attgenerated = 's') THEN
        RETURN;
    END IF;
    FOR one IN
        SELECT a.attrelid AS relation, pg_catalog.array_agg(a.attnum) AS columns,
               pg_catalog.array_agg(x.plain) AS plain, pg_catalog.bool_or(x.plain <> x.text) AS copied,
               pg_catalog.array_agg('CASE WHEN pgaa.fills_defaults() THEN NULL ELSE ' || CASE
                   -- CASE would leave a row without its type.
                   WHEN x.plain ~ '^ROW[(]' THEN pg_catalog.format('CAST(%s AS %s)', x.plain, a.atttypid::regtype)
                   ELSE x.plain END || ' END') AS guarded
          FROM pg_catalog.pg_class AS c
          JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid AND a.attgenerated = 's' AND NOT a.attisdropped
          JOIN pg_catalog.pg_attrdef AS d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
          LEFT JOIN pgaa.schema_generated AS g ON g.relation = a.attrelid AND g.attnum = a.attnum
         CROSS JOIN LATERAL (
               SELECT e.text, pg_catalog.regexp_replace(e.text, pg_catalog.replace(
                          '^([[:space:]]*[(]*)[[:space:]]*CASE#WHEN pgaa[.]fills_defaults[(][)] THEN .*?#ELSE#(.*)#END([)]*.*)$', '#', '[[:space:]]+'),
                          pg_catalog.concat(pg_catalog.chr(92), '1(', pg_catalog.chr(92), '2)', pg_catalog.chr(92), '3'))
                 FROM pg_catalog.pg_get_expr(d.adbin, d.adrelid) AS e(text)) AS x(text, plain)
         WHERE c.oid = ANY (relations) AND c.relpersistence <> 't'
           -- A partitioned table needs no such branch, but must lose a copied one together with its partitions.
           AND (c.relkind = 'r' OR c.relkind = 'p' AND x.plain <> x.text)
           AND g.guarded::text IS DISTINCT FROM d.adbin::text
           AND (trusted OR NOT EXISTS (
                    SELECT FROM pg_catalog.regexp_matches(d.adbin::text, ':(?:funcid|opfuncid) ([0-9]+)', 'g') AS m(found)
                      JOIN pg_catalog.pg_proc AS f ON f.oid = m.found[1]::oid
                      JOIN pg_catalog.pg_roles AS r ON r.oid = f.proowner AND NOT r.rolsuper))
         GROUP BY a.attrelid
    LOOP
        IF one.copied THEN
            PERFORM pgaa.write_expressions(one.relation, one.columns, one.plain);
        END IF;
        DELETE FROM pgaa.schema_generated AS g WHERE g.relation = one.relation AND g.attnum = ANY (one.columns);
        INSERT INTO pgaa.schema_generated (relation, attnum, expression, guarded)
        SELECT d.adrelid, d.adnum, d.adbin, d.adbin FROM pg_catalog.pg_attrdef AS d
         WHERE d.adrelid = one.relation AND d.adnum = ANY (one.columns);
        PERFORM pgaa.write_expressions(one.relation, one.columns, one.guarded);
        UPDATE pgaa.schema_generated AS g SET guarded = d.adbin
          FROM pg_catalog.pg_attrdef AS d
         WHERE g.relation = one.relation AND d.adrelid = one.relation AND g.attnum = d.adnum AND d.adnum = ANY (one.columns);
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
