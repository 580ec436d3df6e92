-- How many indexes of other nodes are still to be built here. Reads only.
SELECT pg_catalog.count(*)::int4 FROM pgaa.schema_index AS i WHERE i.problem IS NULL
