-- Does the server module refuse the writes of sites' roles in this database? Unless $1 is NULL, it is the value of pgaa.site_roles, and $2
-- that of pgaa.home_roles. Reads only.
SELECT coalesce(pg_catalog.current_setting('pgaa.home_database', true) = pg_catalog.current_database()
                AND s.roles <> '' AND s.roles = coalesce($1::text, s.roles)
                AND ($1::text IS NULL OR pg_catalog.current_setting('pgaa.home_roles', true) = $2::text), false)
       AND pg_catalog.current_setting('pgaa.module_version', true) <> ''
  FROM pg_catalog.current_setting('pgaa.site_roles', true) AS s(roles)
