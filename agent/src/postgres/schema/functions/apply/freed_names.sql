-- The names that were dropped or renamed within a day. Late rows may still arrive under them.

-- After a statement, on every node.
CREATE OR REPLACE FUNCTION pgaa.note_freed_names(tag text, facts jsonb) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    names text[];
BEGIN
    IF tag IN ('DROP SCHEMA', 'DROP OWNED', 'DROP EXTENSION') OR tag = 'ALTER SCHEMA' AND facts ? 'renames' THEN
        names := ARRAY[''];
    ELSIF tag = 'DROP TABLE' OR tag IN ('ALTER TABLE', 'ALTER TYPE') AND facts ? 'old_name' THEN
        names := pgaa.fact_values(facts, CASE tag WHEN 'DROP TABLE' THEN 'removes' ELSE 'old_name' END);
    ELSE
        RETURN;
    END IF;
    DELETE FROM pgaa.freed_name AS f WHERE f.freed_at < pg_catalog.now() - interval '1 day';
    INSERT INTO pgaa.freed_name (name, of_table, by_rename)
    SELECT n.name, NOT facts ? 'old_name' OR facts ? 'renames_tables', facts ? 'old_name'
      FROM pg_catalog.unnest(names) AS n(name);
END
$function$;

-- Had a table this name?
CREATE OR REPLACE FUNCTION pgaa.has_former_name(name name) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pgaa.freed_name AS f
                    WHERE f.name IN (has_former_name.name::text, '') AND f.of_table
                      AND f.freed_at > pg_catalog.now() - interval '1 day');
END
$function$;

-- Has a table, a column or an enum label lost this name by a rename?
CREATE OR REPLACE FUNCTION pgaa.was_renamed(name text) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pgaa.freed_name AS f
                    WHERE f.name = was_renamed.name AND f.by_rename AND f.freed_at > pg_catalog.now() - interval '1 day');
END
$function$;

-- Before a statement that renames tables: notes which table each name means.
CREATE OR REPLACE FUNCTION pgaa.keep_former_names(facts jsonb) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
DELETE FROM pgaa.former_table AS f WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = f.relation);
INSERT INTO pgaa.former_table AS f (name, relation)
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname), c.oid
  FROM pg_catalog.pg_class AS c
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 WHERE c.relkind = 'r' AND c.relpersistence = 'p'
   AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'pgaa', 'pglogical')
    ON CONFLICT (name) DO UPDATE SET relation = excluded.relation, noted_at = excluded.noted_at
 WHERE f.relation <> excluded.relation
    OR facts -> 'old_name' ?| pg_catalog.parse_ident(excluded.name);
$function$;
