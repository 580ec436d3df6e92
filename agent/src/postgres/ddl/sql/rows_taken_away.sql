-- The rows that schema changes of other nodes have taken away here, behind the number $1 in pgaa.repairs: how many of which
-- table, and the newest number.
SELECT r.relation, pg_catalog.count(*), pg_catalog.max(r.id)
  FROM pgaa.repairs AS r
 WHERE r.id > $1 AND r.rule LIKE '%schema change of another node%'
 GROUP BY r.relation
 ORDER BY r.relation
