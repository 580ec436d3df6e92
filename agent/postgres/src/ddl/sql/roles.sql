-- Do roles of this node travel already; has a role changed here, or arrived from others; and what of the
-- others' can't be applied here, and which listed ones don't exist, for people? One row. Reads only.
SELECT pgaa.roles_travel() AS travel,
       EXISTS (SELECT FROM pgaa.role_prints() AS p
                 FULL JOIN pgaa.role_here AS h ON h.name = p.name
                WHERE p.print IS DISTINCT FROM h.print)
           OR EXISTS (SELECT FROM pgaa.role_arrived) AS changed,
       ARRAY(SELECT DISTINCT pg_catalog.format('%s (%s)',
                        CASE p.name WHEN '' THEN 'the database' ELSE pg_catalog.quote_ident(p.name) END, p.problem)
               FROM pgaa.role_problem AS p ORDER BY 1) AS problems,
       pgaa.missing_roles(pg_catalog.current_setting('pgaa.home_roles', true), pg_catalog.current_setting('pgaa.site_roles', true)) AS missing
