-- Lets the transactions with tickets up to $1 commit. Idempotent.
SELECT pg_catalog.setval('pgaa.schema_commits_announced'::pg_catalog.regclass, $1::int8)
