-- Notes what event triggers have to know of this node: its ordinal ($1), and the schemas whose tables are not
-- replicated ($2). Idempotent.
UPDATE pgaa.local AS l SET ordinal = $1::int4, excluded_schemas = $2::text[]
 WHERE (l.ordinal, l.excluded_schemas) IS DISTINCT FROM ($1::int4, $2::text[])
