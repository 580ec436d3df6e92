-- Rows of the table with the OID $1 are queued for comparison, as it was after its change at $2,
-- microseconds since 1970. Tables that were dropped are removed from the list as well.
DELETE FROM pgaa.schema_changed_table AS t
 WHERE t.relation = $1 AND (extract(epoch FROM t.changed_at) * 1000000)::int8 = $2
    OR NOT EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = t.relation AND c.relkind = 'r')
