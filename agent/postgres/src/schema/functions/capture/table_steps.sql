-- What a statement does to the rows of tables, so that each node can do the same to a late row. docs/design/late-rows.md
--
-- A step is a JSON object with the `table`, by its name before the statement. If that is all, the row may no longer fit.
--   to                the table's new name
--   dropped, emptied  the table is gone; its rows are replaced by the author's
--   drops, renames    a column; the old and the new name of one
--   converts, types   an expression for each of some columns; the types of the columns that these read
--   edits, path       a column that contains a changed type: see nested_types.sql
--   adds              a column, with its `value` or the `default` that computes it. `varies`: each node may get another one

-- Appends a JSON array to one that the transaction remembers.
CREATE OR REPLACE FUNCTION pgaa.remember_more(name text, more jsonb) RETURNS void LANGUAGE plpgsql STRICT AS $function$
BEGIN
    PERFORM pgaa.remember(name, (coalesce(nullif(pgaa.remembered(name), ''), '[]')::jsonb || more)::text);
END
$function$;

-- Before a statement that renames or retypes something.
CREATE OR REPLACE FUNCTION pgaa.note_old_shape(relation oid) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pgaa.remember('old_name', pgaa.name_of(relation)),
            pgaa.remember('old_types', pg_catalog.jsonb_object_agg(a.attname, pg_catalog.format_type(a.atttypid, a.atttypmod))::text)
       FROM pg_catalog.pg_attribute AS a
      WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped;
END
$function$;

-- In the event sql_drop, which also names what a statement drops by CASCADE.
CREATE OR REPLACE FUNCTION pgaa.note_dropped() RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pgaa.remember_more('dropped', pg_catalog.jsonb_agg(pg_catalog.jsonb_build_object(
                'table', pg_catalog.format('%I.%I', o.address_names[1], o.address_names[2]), 'oid', o.objid,
                CASE o.object_type WHEN 'table' THEN 'dropped' ELSE 'drops' END, o.address_names[3])))
       FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
      WHERE o.object_type IN ('table', 'table column') AND NOT o.is_temporary;
    PERFORM pgaa.remember_more('dropped_fields', pg_catalog.jsonb_agg(pg_catalog.concat(o.objid, '.', o.objsubid)))
       FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
      WHERE o.objsubid > 0;
END
$function$;

-- The relations with values of these types, also within arrays, domains, ranges and composite types. A composite
-- type may be given by its relation.
CREATE OR REPLACE FUNCTION pgaa.relations_using(types oid[]) RETURNS oid[]
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
WITH RECURSIVE users AS (
    SELECT coalesce(c.reltype, t.oid) AS type, c.oid AS relation
      FROM pg_catalog.unnest(types) AS t(oid)
      LEFT JOIN pg_catalog.pg_class AS c ON c.oid = t.oid
     UNION
    SELECT coalesce(c.reltype, d.objid), c.oid
      FROM users AS u
      JOIN pg_catalog.pg_depend AS d ON d.refclassid = 'pg_catalog.pg_type'::regclass AND d.refobjid = u.type
      LEFT JOIN pg_catalog.pg_class AS c ON d.classid = 'pg_catalog.pg_class'::regclass AND c.oid = d.objid
     WHERE d.classid IN ('pg_catalog.pg_type'::regclass, 'pg_catalog.pg_class'::regclass)
)
SELECT pg_catalog.array_agg(u.relation) FROM users AS u WHERE u.relation IS NOT NULL
$function$;

-- The type below all domains.
CREATE OR REPLACE FUNCTION pgaa.base_type(type oid) RETURNS pg_catalog.pg_type LANGUAGE plpgsql STABLE AS $function$
DECLARE
    found pg_catalog.pg_type := (SELECT t FROM pg_catalog.pg_type AS t WHERE t.oid = type);
BEGIN
    RETURN CASE WHEN found.typtype = 'd' THEN pgaa.base_type(found.typbasetype) ELSE found END;
END
$function$;

-- The steps of ALTER TABLE for the retyped and the new columns of a table.
CREATE OR REPLACE FUNCTION pgaa.column_steps(relation oid, facts jsonb) RETURNS SETOF jsonb LANGUAGE plpgsql
    SET datestyle = 'ISO' SET intervalstyle = 'postgres' SET extra_float_digits = 1 SET lc_monetary = 'C'
AS $function$
BEGIN
    IF facts ? 'retyped' THEN
        RETURN QUERY
        -- Without the modifier, to which a cast would truncate the value.
        SELECT pg_catalog.jsonb_build_object('types', nullif(pgaa.remembered('old_types'), '')::jsonb,
                   'converts', pg_catalog.jsonb_object_agg(a.attname, pg_catalog.format('CAST((%s) AS %s)',
                       coalesce(nullif(r.conversion, ''), pg_catalog.quote_ident(a.attname)), pg_catalog.format_type(t.oid, -1))))
          FROM ROWS FROM (pg_catalog.jsonb_array_elements_text(facts -> 'retyped'),
                          pg_catalog.jsonb_array_elements_text(facts -> 'conversions')) AS r(name, conversion)
          JOIN pg_catalog.pg_attribute AS a ON a.attrelid = relation AND a.attname = r.name
         CROSS JOIN LATERAL pgaa.base_type(a.atttypid) AS t
         -- Tools replace an enum by a cast through text, and rename the new type afterwards. The text stays the same.
         WHERE NOT (t.typtype = 'e' AND pg_catalog.translate(r.conversion, '()" ', '') ^@ pg_catalog.concat(r.name, '::text::'))
        HAVING pg_catalog.count(*) > 0;
    END IF;
    RETURN QUERY
    SELECT pg_catalog.jsonb_build_object('adds', a.attname) || CASE
               WHEN a.atthasmissing OR e.tree IS NULL AND a.attidentity = ''
               THEN pg_catalog.jsonb_build_object('value', pg_catalog.array_to_string(a.attmissingval, ''))
               ELSE pg_catalog.jsonb_build_object(
                        'default', 'CAST((' || pg_catalog.pg_get_expr(e.tree, 0) || ') AS ' || pg_catalog.format_type(a.atttypid, -1) || ')',
                        'varies', coalesce(e.tree::text ~ ':funcformat 0|SQLVALUEFUNCTION', true)) END
      FROM pg_catalog.pg_attribute AS a
      JOIN pg_catalog.pg_type AS t ON t.oid = a.atttypid
      LEFT JOIN pg_catalog.pg_attrdef AS d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
     CROSS JOIN LATERAL (SELECT coalesce(d.adbin, t.typdefaultbin)) AS e(tree)
     WHERE a.attrelid = relation AND facts -> 'added' ? a.attname::text AND a.attgenerated = '';
END
$function$;

-- The steps of a renamed enum label, for the columns with that type or an array of it.
CREATE OR REPLACE FUNCTION pgaa.label_steps(relation oid, enum oid, facts jsonb) RETURNS SETOF jsonb LANGUAGE sql AS $function$
SELECT pg_catalog.jsonb_build_object('converts', pg_catalog.jsonb_build_object(a.attname, pg_catalog.format(
           CASE t.oid WHEN enum THEN '(pg_catalog.array_replace(ARRAY[%I], %L, %L))[1]'
                      ELSE 'pg_catalog.array_replace(CAST(%I AS pg_catalog.text[]), %L, %L)' END,
           a.attname, pgaa.fact(facts, 'old_name'), pgaa.fact(facts, 'new_name'))))
  FROM pg_catalog.pg_attribute AS a
 CROSS JOIN LATERAL pgaa.base_type(a.atttypid) AS t
 WHERE a.attrelid = relation AND a.attnum > 0 AND enum IN (t.oid, (pgaa.base_type(t.typelem)).oid)
$function$;

-- The tables whose rows a statement changes or constrains. `command` is its first object.
CREATE OR REPLACE FUNCTION pgaa.affected_tables(tag text, facts jsonb, objects oid[], command record) RETURNS oid[]
    LANGUAGE plpgsql AS $function$
BEGIN
    IF tag = 'ALTER SCHEMA' THEN
        RETURN ARRAY(SELECT c.oid FROM pg_catalog.pg_class AS c WHERE facts ? 'renames' AND c.relnamespace = command.objid);
    ELSIF tag IN ('ALTER TYPE', 'ALTER DOMAIN') THEN
        -- Not for a new label, name or owner.
        RETURN CASE WHEN facts ? 'old_name' OR facts -> 'names' ?| '{attribute, check, null, validate}'
                    THEN pgaa.relations_using(ARRAY[command.objid]) END;
    ELSIF tag = 'CREATE TABLE' OR facts ? 'attaches' THEN
        objects := CASE WHEN facts ? 'attaches' THEN ARRAY[pgaa.resolve(facts, pgaa.fact(facts, 'attaches'))] ELSE objects END;
        RETURN pgaa.with_heirs(objects || ARRAY(
            SELECT p.partdefid FROM pg_catalog.pg_inherits AS i
              JOIN pg_catalog.pg_partitioned_table AS p ON p.partrelid = i.inhparent
             WHERE i.inhrelid = ANY (objects)));
    ELSIF facts ? 'renames' AND command.objsubid = 0 THEN
        RETURN ARRAY[command.objid];
    END IF;
    RETURN CASE WHEN NOT facts ? 'detaches' THEN pgaa.with_heirs(objects) END;
END
$function$;

-- After a statement: its steps as a JSON array, or NULL.
CREATE OR REPLACE FUNCTION pgaa.table_steps(tag text, facts jsonb, objects oid[]) RETURNS jsonb LANGUAGE plpgsql AS $function$
DECLARE
    dropped jsonb := nullif(coalesce(nullif(pgaa.remembered('dropped'), ''), '[]')::jsonb || pgaa.nested_steps(tag, facts), '[]');
    steps jsonb[] := '{}';
    command record;
    tables oid[];
    one record;
    more jsonb[];
    step jsonb;
BEGIN
    IF NOT (tag IN ('ALTER TABLE', 'ALTER TYPE', 'ALTER DOMAIN', 'ALTER SCHEMA') OR facts ?& '{renames, relations}'
            OR tag = 'CREATE TABLE' AND facts -> 'names' ?& '{partition, of}'
            OR tag = 'CREATE INDEX' AND facts -> 'names' ? 'unique' AND NOT facts ? 'concurrently') THEN
        RETURN dropped;
    END IF;
    SELECT c.objid, c.objsubid INTO command FROM pg_catalog.pg_event_trigger_ddl_commands() AS c;
    tables := pgaa.affected_tables(tag, facts, objects, command);
    FOR one IN
        SELECT c.oid, c.relname, c.reloftype, pgaa.name_of(c.oid) AS name FROM pg_catalog.pg_class AS c
         WHERE c.oid = ANY (tables) AND c.relkind = 'r' AND c.relpersistence = 'p'
    LOOP
        more := NULL;
        IF tag = 'ALTER SCHEMA' OR facts ? 'renames' AND (command.objid, command.objsubid) = (one.oid, 0) THEN
            more := ARRAY[pg_catalog.jsonb_build_object('to', one.name, 'oid', one.oid, 'table', CASE tag
                WHEN 'ALTER SCHEMA' THEN pg_catalog.format('%I.%I', pgaa.fact(facts, 'old_name'), one.relname)
                ELSE pgaa.remembered('old_name') END)];
        ELSIF tag = 'ALTER TYPE' AND facts ? 'old_name' AND NOT facts ? 'renames' THEN
            more := ARRAY(SELECT pgaa.label_steps(one.oid, command.objid, facts));
        ELSIF tag = 'ALTER TYPE' AND one.reloftype = 0 THEN
            NULL;
        ELSIF facts ? 'renames' AND command.objsubid > 0 THEN
            more := ARRAY[pg_catalog.jsonb_build_object('renames', (facts -> 'old_name') || (facts -> 'new_name'))];
        ELSIF facts ?| '{added, retyped}' THEN
            more := ARRAY(SELECT pgaa.column_steps(one.oid, facts));
        END IF;
        FOREACH step IN ARRAY coalesce(nullif(more, '{}'), '{"{}"}') LOOP
            steps[pg_catalog.cardinality(steps) + 1] := pg_catalog.jsonb_build_object('table', one.name) || step;
        END LOOP;
    END LOOP;
    RETURN nullif(coalesce(dropped, '[]') || pg_catalog.to_jsonb(steps), '[]');
END
$function$;

-- On every node, after a statement that changes the meaning of rows without locking their tables. Then no transaction writes
-- a table both before and after it, and WAL senders and apply workers read its definition again.
CREATE OR REPLACE FUNCTION pgaa.pause_writers(tag text, steps jsonb) RETURNS void LANGUAGE plpgsql STRICT AS $function$
DECLARE
    relation regclass;
BEGIN
    IF tag NOT IN ('ALTER SCHEMA', 'ALTER TYPE', 'ALTER DOMAIN', 'ALTER INDEX') AND NOT steps @? '$[*].edits' THEN
        RETURN;
    END IF;
    FOR relation IN
        SELECT DISTINCT pg_catalog.to_regclass(coalesce(s.step ->> 'to', s.step ->> 'table'))
          FROM pg_catalog.jsonb_array_elements(steps) AS s(step) ORDER BY 1
    LOOP
        CONTINUE WHEN relation IS NULL;
        EXECUTE pg_catalog.format('LOCK TABLE ONLY %s IN SHARE ROW EXCLUSIVE MODE', relation);
        PERFORM pgaa.invalidate_relation(relation);
    END LOOP;
END
$function$;

-- At the commit: finds the tables that this transaction has replaced by a copy. It has read the old one, and written the new one.
CREATE OR REPLACE FUNCTION pgaa.note_replacements(own uuid, first_number int8) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    WITH locked AS MATERIALIZED (
        SELECT l.relation, l.mode FROM pg_catalog.pg_locks AS l WHERE l.pid = pg_catalog.pg_backend_pid() AND l.relation >= 16384
    )
    INSERT INTO pgaa.replaced_table (number, name)
    SELECT c.number, s.step ->> 'table'
      FROM pgaa.schema_change AS c
     CROSS JOIN LATERAL pg_catalog.jsonb_array_elements(c.seen -> 'steps') AS s(step)
     CROSS JOIN LATERAL (SELECT (s.step ->> 'oid')::oid, pg_catalog.to_regclass(s.step ->> 'table')::oid) AS t(old, new)
     WHERE c.node = own AND c.number >= first_number AND s.step ?| '{to, dropped}' AND t.old <> t.new
       AND (t.new, 'RowExclusiveLock') IN (TABLE locked) AND pgaa.has_queried(t.old)
       AND t.old <> ALL (pgaa.with_heirs(ARRAY[t.new]))
        ON CONFLICT DO NOTHING;
END
$function$;
