-- Rows travel with the names of their schema, columns and enum labels. Where such a name is used again, a row fits
-- the wrong thing without an error. For tables see renamed_tables.sql.

-- After ALTER SCHEMA ... RENAME, on every node: does for the schema's tables what renaming each of them would do.
CREATE OR REPLACE FUNCTION pgaa.follow_renamed_schemas() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT c.oid, pg_catalog.format('%I.%I', n.nspname, c.relname) AS name
          FROM pg_catalog.pg_namespace AS n
          JOIN pg_catalog.pg_class AS c ON c.relnamespace = n.oid
         WHERE pg_catalog.age(n.xmin) <= 0 AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'pgaa', 'pglogical')
           AND c.relkind = 'r' AND c.relpersistence = 'p'
         ORDER BY c.oid
    LOOP
        IF EXISTS (SELECT FROM pglogical.replication_set_table AS t WHERE t.set_reloid = one.oid) THEN
            -- A writer that committed after the rename would send its rows under the old name.
            EXECUTE pg_catalog.format('LOCK TABLE ONLY %s IN SHARE ROW EXCLUSIVE MODE', one.name);
            -- WAL senders and apply workers cache a table's schema name with its definition.
            PERFORM pgaa.invalidate_relation(one.oid), pgaa.compare_whole(one.name);
        END IF;
    END LOOP;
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
