-- The version of the module that the server has loaded; no row if it has none. Unlike current_setting(), pg_settings shows no
-- setting that a role has made up. Reads only.
SELECT s.setting::int4 FROM pg_catalog.pg_settings AS s WHERE s.name = 'pgaa.module_version'
