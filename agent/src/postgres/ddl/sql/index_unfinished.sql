-- Is a unique index being created concurrently? Reads only.
SELECT EXISTS (SELECT FROM pg_catalog.pg_index AS x WHERE NOT x.indisvalid AND x.indisunique)
