-- source_tables
-- Run on the source of a join, under its snapshot: the replicated tables, largest first,
-- with the statements that copy them out, and empty the new table and copy them in. Generated
-- columns are made anew. In binary, which is faster, unless a column's binary form carries the OID
-- of something that is not PostgreSQL's own (arrays and composites of such types do, and regclass and the like):
-- the same has another OID here. Frozen: else whoever reads the rows first would write every page once more,
-- and a vacuum would later. pglogical takes a frozen row for older than any change. Reads only.
WITH RECURSIVE carries(oid) AS (
    -- Arrays of types that were made here, composite types, types without a binary form.
    SELECT t.oid
      FROM pg_catalog.pg_type AS t
     WHERE (t.typcategory = 'A' AND t.typelem >= 16384) OR t.typtype = 'c' OR t.typsend = 0
        OR t.oid < 16384 AND t.typname ~ '^reg'
     UNION
    -- What is made of those: domains, ranges, arrays.
    SELECT t.oid
      FROM pg_catalog.pg_type AS t
      LEFT JOIN pg_catalog.pg_range AS r ON t.oid IN (r.rngtypid, r.rngmultitypid)
      JOIN carries AS c ON c.oid IN (t.typbasetype, t.typelem, r.rngsubtype)
)
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname),
       pg_catalog.pg_table_size(c.oid),
       CASE WHEN x.condition IS NULL THEN pg_catalog.format('COPY %I.%I %s TO STDOUT (FORMAT %s)', n.nspname, c.relname, k.list, f.format)
            ELSE pg_catalog.format('COPY (SELECT %s FROM ONLY %I.%I %s) TO STDOUT (FORMAT %s)',
                                   pg_catalog.btrim(k.list, '()'), n.nspname, c.relname, x.condition, f.format) END,
       CASE WHEN x.condition IS NULL THEN pg_catalog.format('TRUNCATE ONLY %I.%I', n.nspname, c.relname)
            ELSE pg_catalog.format('DELETE FROM ONLY %1$I.%2$I WHERE ctid IN (SELECT ctid FROM ONLY %1$I.%2$I %3$s)',
                                   n.nspname, c.relname, x.condition) END,
       pg_catalog.format('COPY %I.%I %s FROM STDIN (FORMAT %s, FREEZE %s)', n.nspname, c.relname, k.list, f.format, (x.condition IS NULL)::int4)
  FROM pglogical.replication_set_table AS t
  JOIN pglogical.replication_set AS s ON s.set_id = t.set_id
  JOIN pglogical.local_node AS here ON here.node_id = s.set_nodeid
  JOIN pg_catalog.pg_class AS c ON c.oid = CASE t.set_reloid
       -- The first is always empty. The rows that the changes of the second wait for will come to the new node too.
       WHEN pg_catalog.to_regclass('pgaa.row_change') THEN pg_catalog.to_regclass('pgaa.unapplied_change')
       ELSE t.set_reloid END
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
  -- An extension's table has the rows of its script already, and its foreign keys.
  LEFT JOIN (SELECT k.* FROM pg_catalog.pg_extension AS e,
                             ROWS FROM (pg_catalog.unnest(e.extconfig), pg_catalog.unnest(e.extcondition)) AS k(oid, condition)) AS x
         ON x.oid = c.oid
 CROSS JOIN LATERAL (
      -- A table may have none.
      SELECT '(' || pg_catalog.string_agg(pg_catalog.quote_ident(a.attname), ', ' ORDER BY a.attnum) || ')' AS list
        FROM pg_catalog.pg_attribute AS a
       WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
      ) AS k
 CROSS JOIN LATERAL (
      SELECT CASE WHEN EXISTS (SELECT FROM pg_catalog.pg_attribute AS a
                                 JOIN carries ON carries.oid = a.atttypid
                                WHERE a.attrelid = c.oid AND a.attnum > 0
                                  AND NOT a.attisdropped AND a.attgenerated = '')
                  THEN 'text' ELSE 'binary' END AS format
      ) AS f
     -- The schema changes come as rows that were run already. Whoever lacks an end mark of the schema lease
     -- must not change the schema.
 WHERE s.set_name IN ('default', 'default_insert_only') AND (n.nspname <> 'pgaa' OR c.relname NOT IN ('large_object_change', 'notification'))
    OR s.set_name = 'pgaa' AND c.relname IN ('home_term', 'incident', 'incident_decision', 'role', 'schema_change', 'schema_term', 'server',
                                             'withdrawn_change', 'withdrawn_commit')
 ORDER BY 2 DESC, 1
