-- The tables with a foreign key to other columns than a table's key, each with a count that rises when such a value may have been
-- removed. A heap-only update changes no indexed value. Reads only.
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name,
       pg_catalog.sum(pg_catalog.pg_stat_get_tuples_deleted(p.oid) + pg_catalog.pg_stat_get_tuples_updated(p.oid)
                      - pg_catalog.pg_stat_get_tuples_hot_updated(p.oid))::int8 AS removals
  FROM pg_catalog.pg_constraint AS k
  JOIN pg_catalog.pg_class AS c ON c.oid = k.conrelid
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 CROSS JOIN LATERAL pg_catalog.unnest(pgaa.with_heirs(ARRAY[k.confrelid])) AS p(oid)
 WHERE CASE WHEN k.contype = 'f' AND c.relkind = 'r'
            THEN pgaa.set_of(c.oid) IS NOT NULL AND k.conindid IS DISTINCT FROM pgaa.key_index(k.confrelid) END
 GROUP BY 1
