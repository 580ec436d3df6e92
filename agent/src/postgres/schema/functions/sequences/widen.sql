-- The statements that give a sequence all values of its type, before it gets another one, by itself or with its identity
-- column: PostgreSQL refuses a type that a node's range lies above, and extends a range that ends with the old type. The
-- sequence gets another range afterwards.
CREATE OR REPLACE FUNCTION pgaa.widening_of(statement text, path text, role text) RETURNS SETOF text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    space text := '[[:space:]]+';
    altered text[] := pg_catalog.regexp_match(statement, pg_catalog.concat('^[[:space:]]*alter', space, '(table|sequence)', space,
        '(?:if', space, 'exists', space, ')?(?:only', space, ')?((?:[[:alnum:]_$.]|"[^"]*")+)', space, '[^.[:space:]]'), 'i');
    target oid := pgaa.relation_in(path, role, altered[2]);
BEGIN
    RETURN QUERY
    SELECT pg_catalog.format('ALTER SEQUENCE %I.%I NO MINVALUE NO MAXVALUE START WITH 1 %s', n.nspname, s.relname,
               CASE WHEN q.seqmin OPERATOR(pg_catalog.>) 32767 THEN 'RESTART WITH 1' END)
      FROM pg_catalog.pg_sequence AS q
      JOIN pg_catalog.pg_class AS s ON s.oid OPERATOR(pg_catalog.=) q.seqrelid
      JOIN pg_catalog.pg_namespace AS n ON n.oid OPERATOR(pg_catalog.=) s.relnamespace
      LEFT JOIN pg_catalog.pg_depend AS d
        ON d.objid OPERATOR(pg_catalog.=) s.oid AND d.deptype OPERATOR(pg_catalog.=) 'i'
       AND d.classid OPERATOR(pg_catalog.=) 'pg_catalog.pg_class'::pg_catalog.regclass::pg_catalog.oid
      LEFT JOIN pg_catalog.pg_attribute AS a
        ON a.attrelid OPERATOR(pg_catalog.=) d.refobjid AND a.attnum OPERATOR(pg_catalog.=) d.refobjsubid
     WHERE target OPERATOR(pg_catalog.=) ANY (ARRAY[s.oid, d.refobjid])
       -- See range_width().
       AND greatest(q.seqmax, 0) OPERATOR(pg_catalog.-) greatest(q.seqmin, 0)
           OPERATOR(pg_catalog.=) ANY (ARRAY[254, 16777214, 70368744177662])
       AND statement OPERATOR(pg_catalog.~*) pg_catalog.concat(
               CASE WHEN d.objid IS NULL OR pg_catalog.lower(altered[1]) OPERATOR(pg_catalog.=) 'sequence' THEN '[[:<:]]as'
                    ELSE pg_catalog.concat('alter', space, '(column', space, ')?"?',
                             pg_catalog.regexp_replace(a.attname, '[^[:alnum:]_]', '.', 'g'), '"?', space,
                             '(set', space, 'data', space, ')?type') END,
               space, '(smallint|int2|int4|int|integer',
               CASE WHEN q.seqmax OPERATOR(pg_catalog.=) ANY (ARRAY[32767, 2147483647]) THEN '|int8|bigint' END, ')[[:>:]]');
END
$function$;

-- With the rights of whoever runs the statement: it may be refused to him.
CREATE OR REPLACE FUNCTION pgaa.widen_sequences() RETURNS event_trigger LANGUAGE plpgsql AS $function$
DECLARE
    widening pg_catalog.text := pg_catalog.current_setting('pgaa.widening', true);
BEGIN
    IF widening OPERATOR(pg_catalog.<>) '' THEN
        PERFORM pg_catalog.set_config('pgaa.widening', '', true);
        EXECUTE widening;
    END IF;
END
$function$;
