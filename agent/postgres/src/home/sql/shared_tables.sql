-- The tables that several sites write. $1, $2 and $3 list the sites, their homes' numbers and their roles. $5 has the `tables` of each
-- server's lock report. Reads only.
--
-- The locks show the writes that need no privilege on the table: through views, definer functions, triggers and cascades. The locks don't
-- show which site a row belongs to. So row security policies that name the role count as separating the sites, if each unique index
-- includes a column of a policy or a generated one.
WITH listed AS (
    SELECT l.site, l.home, r.oid, r.rolsuper OR r.rolbypassrls AS bypasses
      FROM ROWS FROM (pg_catalog.unnest($1::text[]), pg_catalog.unnest($2::text[]), pg_catalog.unnest($3::text[])) AS l(site, home, role)
      JOIN pg_catalog.pg_roles AS r ON r.rolname = l.role
), own AS MATERIALIZED (
    SELECT c.oid, c.relnamespace, c.relowner, c.relforcerowsecurity,
           c.relrowsecurity AND NOT EXISTS (
               SELECT FROM pg_catalog.pg_policy AS p
                WHERE p.polrelid = c.oid AND p.polpermissive AND p.polcmd <> 'r' AND 0 = ANY (p.polroles)
                  AND pg_catalog.pg_get_expr(coalesce(p.polqual, p.polwithcheck), c.oid) !~ '(CURRENT_ROLE|CURRENT_USER|SESSION_USER)'
           ) AND NOT EXISTS (
               SELECT FROM pg_catalog.pg_index AS i
                WHERE i.indrelid = c.oid AND i.indisunique AND NOT EXISTS (
                      SELECT FROM pg_catalog.pg_attribute AS a
                       WHERE a.attrelid = c.oid AND a.attnum = ANY (i.indkey)
                         AND (a.attidentity <> '' OR a.atthasdef OR EXISTS (
                              SELECT FROM pg_catalog.pg_depend AS d
                               WHERE d.classid = 'pg_catalog.pg_policy'::regclass AND d.refclassid = 'pg_catalog.pg_class'::regclass
                                 AND d.refobjid = c.oid AND d.refobjsubid = a.attnum)))) AS is_separated
      FROM pg_catalog.pg_class AS c
      JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
     WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND c.relpersistence = 'p'
       AND n.nspname NOT IN ('information_schema', 'pg_catalog', 'pgaa', 'pglogical') AND n.nspname <> ALL ($4::text[])
), privileged AS (
    SELECT c.oid, l.site,
           c.is_separated AND NOT l.bypasses AND (c.relforcerowsecurity OR NOT pg_catalog.pg_has_role(l.oid, c.relowner, 'USAGE')) AS is_confined
      FROM own AS c CROSS JOIN listed AS l
     WHERE pg_catalog.has_schema_privilege(l.oid, c.relnamespace, 'USAGE')
       AND (pg_catalog.has_table_privilege(l.oid, c.oid, 'DELETE, TRUNCATE') OR pg_catalog.has_any_column_privilege(l.oid, c.oid, 'INSERT, UPDATE'))
), observed AS (
    SELECT coalesce(pg_catalog.pg_partition_root(r.oid)::oid, r.oid) AS oid, l.site
      FROM pg_catalog.unnest($5::text[]) AS s(tables)
     CROSS JOIN LATERAL pg_catalog.jsonb_to_recordset(s.tables::jsonb) AS t(schema text, "table" text, homes text[])
     CROSS JOIN LATERAL pg_catalog.to_regclass(pg_catalog.format('%I.%I', t.schema, t."table")) AS r(oid)
      JOIN listed AS l ON l.home = ANY (t.homes)
     WHERE t."table" <> ''
)
SELECT w.oid::regclass::text
  FROM (SELECT p.oid, p.site, p.is_confined FROM privileged AS p
         UNION ALL
        SELECT o.oid, o.site, false FROM (SELECT b.oid, b.site FROM observed AS b EXCEPT SELECT p.oid, p.site FROM privileged AS p) AS o) AS w
 GROUP BY w.oid
HAVING pg_catalog.count(DISTINCT w.site) > 1 AND NOT pg_catalog.bool_and(w.is_confined)
 ORDER BY 1
