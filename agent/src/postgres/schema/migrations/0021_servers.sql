-- Migration 21: a schema change must be one that the servers of all members can run. Runs once, in a transaction.

-- Replicated: what is installed on each node. Each row is written by its node alone, and stays while the node is down.
-- `extensions` has the versions of each extension, the default first.
CREATE TABLE pgaa.server (
    node uuid PRIMARY KEY,
    name text NOT NULL,
    major int4 NOT NULL,
    extensions jsonb NOT NULL,
    -- When the directory of the extensions had changed last.
    installed_at timestamptz
);

-- Only the rows of these nodes count.
ALTER TABLE pgaa.local ADD COLUMN members uuid[] NOT NULL DEFAULT '{}';

-- CREATE EXTENSION or ALTER EXTENSION ... UPDATE with the version that it has installed here: the default may be another
-- one elsewhere. Fails if a member lacks that version.
CREATE FUNCTION pgaa.with_version(tag text, statement text) RETURNS text LANGUAGE plpgsql AS $function$
DECLARE
    masked text := pg_catalog.rtrim((pgaa.mask(statement, false)).masked, '; ' || pg_catalog.chr(10));
    named oid := (SELECT pg_catalog.max(c.objid) FROM pg_catalog.pg_event_trigger_ddl_commands() AS c
                   WHERE c.classid = 'pg_catalog.pg_extension'::regclass);
    lacking record;
BEGIN
    IF tag = 'ALTER EXTENSION' AND masked !~* '[[:<:]]update[[:>:]]' THEN
        RETURN statement;
    END IF;
    SELECT e.extname, e.extversion, pg_catalog.string_agg(s.name, ', ' ORDER BY s.name) AS nodes INTO lacking
      FROM pg_catalog.pg_extension AS e, pgaa.server AS s, pgaa.local AS l
     WHERE s.node = ANY (l.members) AND s.node <> l.node
       AND CASE WHEN e.oid = named THEN (s.extensions -> e.extname::text ? e.extversion) IS NOT TRUE
                -- CASCADE installs the default versions of others.
                ELSE masked ~* '[[:<:]]cascade[[:>:]]' AND pg_catalog.age(e.xmin) <= 0
                     AND s.extensions -> e.extname::text ->> 0 IS DISTINCT FROM e.extversion END
     GROUP BY 1, 2 LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'version % of the extension % is not installed on %', lacking.extversion, lacking.extname, lacking.nodes
            USING ERRCODE = 'feature_not_supported',
                  HINT = 'Install its package there, or name a version that all nodes have. The agents notice a package within '
                         'ten seconds.';
    ELSIF masked ~* '[[:<:]](version|to)[[:>:]]' THEN
        RETURN statement;
    END IF;
    RETURN (SELECT pg_catalog.format('%s %s %L', pg_catalog.regexp_replace(statement, '[[:space:];]*$', ''),
                       CASE tag WHEN 'CREATE EXTENSION' THEN 'VERSION' ELSE 'TO' END, e.extversion)
              FROM pg_catalog.pg_extension AS e WHERE e.oid = named);
END
$function$
