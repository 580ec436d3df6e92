-- Returns a row if this node has a large object that is replicated. Reads only.
SELECT true WHERE EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata AS m
                           WHERE NOT EXISTS (SELECT FROM pgaa.unsent_large_object AS u WHERE u.object = m.oid))
