-- Statements that the agent retries beside the stream (pgaa.schema_index).

-- Rows of a table without a primary key may keep a constraint or a partition from being here, and the agent tries again
-- later. Is this statement about such a table?
CREATE OR REPLACE FUNCTION pgaa.concerns_failed_one(next text) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT EXISTS (
    SELECT FROM pgaa.schema_index AS i
      JOIN pgaa.schema_change AS c ON c.node = i.node AND c.number = i.number
     CROSS JOIN LATERAL pg_catalog.regexp_matches(c.statement, pg_catalog.replace(
               '[[:<:]](?:table|on)#(?:if#exists#)?(?:only#)?(?:"?[^" .(]+"?[.])?"?([^" .(;]+)', '#', '[[:space:]]+'), 'i') AS m(found)
     WHERE i.problem IS NOT NULL AND pg_catalog.strpos(pg_catalog.lower(next), pg_catalog.lower(m.found[1])) > 0)
$function$;

-- What is dropped or detached elsewhere is not tried again here. Returns whether there was such a statement.
CREATE OR REPLACE FUNCTION pgaa.forget_failed_ones(next text) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    DELETE FROM pgaa.schema_index AS i
     USING pgaa.schema_change AS c, pg_catalog.regexp_matches(next, pg_catalog.replace(
               '[[:<:]](?:drop#constraint|drop#domain|drop#type|detach#partition)#(?:if#exists#)?((?:[^" ;,]|"[^"]*")+)',
               '#', '[[:space:]]+'), 'gi') AS m(found)
     WHERE i.problem IS NOT NULL AND c.node = i.node AND c.number = i.number
       AND (c.statement ~* pg_catalog.concat('[[:<:]](constraint|to|domain|attach[[:space:]]+partition)[[:space:]]+',
                pg_catalog.regexp_replace(m.found[1], '[^[:alnum:]_]', '.', 'g'), '($|[^[:alnum:]_])')
            -- PostgreSQL has named the constraint.
            OR i.problem ~ pg_catalog.concat('(constraint|index) "', pg_catalog.btrim(m.found[1], '"'), '"'));
    RETURN FOUND;
END
$function$;
