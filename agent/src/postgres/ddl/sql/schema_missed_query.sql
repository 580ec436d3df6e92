-- Writes the query that asks another node for schema changes and end marks that are missing here, but for its
-- own: these come by its stream.
SELECT pg_catalog.format($query$
SELECT pg_catalog.jsonb_build_object(
    'changes', (SELECT pg_catalog.jsonb_agg(pg_catalog.to_jsonb(c) ORDER BY c.term, c.node, c.number)
                  FROM pgaa.schema_change AS c
                 WHERE c.node <> (SELECT l.node FROM pgaa.local AS l)
                   AND c.number > coalesce((%1$L::jsonb ->> c.node::text)::int8, 0)),
    'terms', (SELECT pg_catalog.jsonb_agg(pg_catalog.to_jsonb(t)) FROM pgaa.schema_term AS t
               WHERE t.node <> (SELECT l.node FROM pgaa.local AS l) AND t.term > %2$L::int8))::text
$query$,
    pgaa.newest_changes(),
    -- Marks of other nodes may have come before those that are missing.
    (SELECT coalesce(pg_catalog.max(t.term), 0) - 10000000 FROM pgaa.schema_term AS t))
