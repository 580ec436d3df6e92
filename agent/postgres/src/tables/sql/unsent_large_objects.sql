-- The row of unreplicated.sql for the large objects that an earlier release has created. They have no names, and are counted up
-- to 1,001: there may be millions. Reads only.
SELECT 'large_object' AS kind, pg_catalog.count(*) AS count, '{}'::text[] AS names
  FROM (SELECT FROM pgaa.unsent_large_object AS u JOIN pg_catalog.pg_largeobject_metadata AS m ON m.oid = u.object LIMIT 1001) AS l
HAVING pg_catalog.count(*) > 0
