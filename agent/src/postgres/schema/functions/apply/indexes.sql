-- The agent builds an index of CREATE INDEX CONCURRENTLY beside the stream, from its text.

-- Must a later statement wait for that? It may use such an index, or change what its text means.
CREATE OR REPLACE FUNCTION pgaa.awaits_index(tag text, facts jsonb) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF NOT EXISTS (SELECT FROM pgaa.schema_index) THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        SELECT FROM pgaa.schema_index AS i
          JOIN pgaa.schema_change AS c ON c.node = i.node AND c.number = i.number
         CROSS JOIN LATERAL pgaa.facts_of(c) AS f(facts)
          LEFT JOIN pg_catalog.pg_class AS t ON t.oid = pgaa.target_of(f.facts)
         WHERE i.problem IS NULL
           AND (awaits_index.tag !~ '^(CREATE|COMMENT|GRANT|ALTER TABLE|DROP TABLE|INSERT|UPDATE|DELETE)'
                OR awaits_index.facts ?| '{cascade, or_replace, renames}'
                OR awaits_index.facts -> 'names' ?| (pgaa.fact_values(f.facts, 'defines') || t.relname::text)
                -- It may name a parent.
                OR awaits_index.tag ~ 'TABLE$'
                   AND EXISTS (SELECT FROM pg_catalog.pg_inherits AS h WHERE h.inhrelid = t.oid)));
END
$function$;
