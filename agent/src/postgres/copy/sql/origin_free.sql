-- Drops the origin $1 if it exists, and returns its number.
SELECT o.roident, pg_catalog.pg_replication_origin_drop(o.roname) FROM pg_catalog.pg_replication_origin AS o WHERE o.roname = $1
