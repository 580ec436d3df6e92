-- Gives a sequence all values of its type before it gets another one, by itself or with its identity column: PostgreSQL
-- refuses a type that a node's range lies above, and extends a range that ends with the old type. The sequence gets another
-- range afterwards.
CREATE OR REPLACE FUNCTION pgaa.widen_retyped(facts jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    target oid := pgaa.target_of(facts);
    widening text;
BEGIN
    FOR widening IN
        SELECT pg_catalog.format('ALTER SEQUENCE %s NO MINVALUE NO MAXVALUE START WITH 1 %s', q.seqrelid::regclass,
                   CASE WHEN q.seqmin > 32767 THEN 'RESTART WITH 1' END)
          FROM (SELECT target AS sequence, '' AS name
                 UNION ALL
                SELECT d.objid, a.attname::text
                  FROM pg_catalog.pg_depend AS d
                  JOIN pg_catalog.pg_attribute AS a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
                 WHERE d.refclassid = 'pg_catalog.pg_class'::regclass AND d.refobjid = target
                   AND d.classid = 'pg_catalog.pg_class'::regclass AND d.deptype = 'i') AS s
          JOIN pg_catalog.pg_sequence AS q ON q.seqrelid = s.sequence
         -- See range_width().
         WHERE greatest(q.seqmax, 0) - greatest(q.seqmin, 0) IN (254, 16777214, 70368744177662)
           AND (facts -> 'to_integer' ? s.name OR facts -> 'to_bigint' ? s.name AND q.seqmax IN (32767, 2147483647))
           AND pgaa.is_owned_by_author(facts, target)
    LOOP
        EXECUTE widening;
    END LOOP;
END
$function$;
