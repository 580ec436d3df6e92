-- When the last change arrived that has found no row; NULL if none waits that this server could apply. Reads only.
SELECT CASE WHEN pg_catalog.count(*) > 0 AND pgaa.has_module() THEN pg_catalog.max(u.arrived_at) END
  FROM pgaa.unapplied_change AS u
