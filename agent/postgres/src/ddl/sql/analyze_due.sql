-- Some tables of pgaa.pending_analyze: their requests, and the statement that serves them, or NULL if the table is gone. The
-- order is random, so that locked tables don't starve the others. Without the module there are none, because they would be neglected again.
-- All wait while an index is queued, because ANALYZE gathers no statistics for an expression index that isn't built. Reads only.
SELECT p.requests, CASE WHEN p.needs_vacuum THEN 'VACUUM (ANALYZE) ' ELSE 'ANALYZE ' END
                   || (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, p.relation, 0)).identity AS statement
  FROM (SELECT q.relation, pg_catalog.array_agg(q.id) AS requests, pg_catalog.bool_or(q.needs_vacuum) AS needs_vacuum
          FROM pgaa.pending_analyze AS q
         WHERE pgaa.has_module()
           AND NOT EXISTS (SELECT FROM pgaa.schema_index AS i WHERE i.problem IS NULL)
         GROUP BY q.relation ORDER BY pg_catalog.random() LIMIT 200) AS p
