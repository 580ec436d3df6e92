-- The names in these values of pgaa.home_roles ($1) and pgaa.site_roles ($2) that no role has. Reads only.
SELECT pgaa.missing_roles($1::text, $2::text)
