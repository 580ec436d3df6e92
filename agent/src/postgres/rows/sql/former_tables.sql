-- Tables that had another name before they were renamed, as long as no other table has it: that name, and today's.
-- Reads only.
SELECT f.name, n.name
  FROM pgaa.former_table AS f
 CROSS JOIN LATERAL (SELECT pgaa.present_name(f.name) AS name) AS n
 WHERE n.name <> f.name
