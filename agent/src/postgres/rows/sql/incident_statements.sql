-- The roles and statements that restore the incident $1 with the values $2 (JSON), or merge it if $2 is NULL. Reads only.
SELECT s.owner, s.statement FROM pgaa.incident AS i, pgaa.restoring_statement(i, $2::text::json) AS s
 WHERE i.id = $1 AND $2 IS NOT NULL
 UNION ALL
SELECT s.owner, s.statement FROM pgaa.incident AS i, pgaa.merging_statements(i) AS s
 WHERE i.id = $1 AND $2 IS NULL
