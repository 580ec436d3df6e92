-- source_tables
-- Run on the source of a join, under its snapshot: the replicated tables, largest first,
-- with what has become of them since, and the statements that copy them out, and empty the new table and copy them in. The
-- catalogs show the snapshot's names; regclass and pg_identify_object_as_address() give those of now. Stored generated
-- values are copied too. In binary, which is faster, unless a column's binary form carries the OID
-- of something that is not PostgreSQL's own (arrays and composites of such types do, and regclass and the like):
-- the same has another OID here. Frozen: else whoever reads the rows first would write every page once more,
-- and a vacuum would later. pglogical takes a frozen row for older than any change. Reads only.
WITH RECURSIVE made_of(whole, part) AS (
    -- The types of columns, and what domains, arrays and ranges among them are made of.
    SELECT a.atttypid, a.atttypid FROM pg_catalog.pg_attribute AS a WHERE a.attnum > 0
     UNION
    SELECT m.whole, p.oid
      FROM made_of AS m
      JOIN pg_catalog.pg_type AS t ON t.oid = m.part
      LEFT JOIN pg_catalog.pg_range AS r ON t.oid IN (r.rngtypid, r.rngmultitypid)
      JOIN LATERAL (VALUES (t.typbasetype), (t.typelem), (r.rngsubtype)) AS p(oid) ON p.oid <> 0
), carries(oids) AS MATERIALIZED (
    -- Arrays of types that were made here, composite types, types without a binary form.
    SELECT pg_catalog.array_agg(DISTINCT m.whole)
      FROM made_of AS m
      JOIN pg_catalog.pg_type AS t ON t.oid = m.part
     WHERE (t.typcategory = 'A' AND t.typelem >= 16384) OR t.typtype = 'c' OR t.typsend = 0
        OR t.oid < 16384 AND t.typname ~ '^reg'
), value_forms(is_changed) AS (
    -- A row of the snapshot whose successor is committed.
    SELECT EXISTS (SELECT FROM pg_catalog.pg_enum AS e WHERE pg_catalog.pg_xact_commit_timestamp(nullif(e.xmax, '0'::xid)) IS NOT NULL)
)
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname),
       pg_catalog.pg_table_size(c.oid),
       CASE WHEN pg_catalog.pg_relation_filenode(c.oid) IS NULL THEN 'dropped'
            WHEN k.lacks_column OR k.has_own_type AND (SELECT v.is_changed FROM value_forms AS v) THEN 'altered'
            WHEN pg_catalog.pg_relation_filenode(c.oid) <> c.relfilenode THEN 'rewritten' END,
       pg_catalog.format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE; DO %L; ', c.oid::regclass, pg_catalog.format(
           'BEGIN IF %L::regclass <> %s::oid OR pg_catalog.pg_relation_filenode(%2$s::oid) <> %s::oid OR %s OR %s THEN '
           'RAISE assert_failure USING MESSAGE = ''the table has changed''; END IF; END',
           c.oid::regclass, c.oid, pg_catalog.pg_relation_filenode(c.oid), coalesce(k.is_renamed, 'false'),
           CASE WHEN k.has_own_type THEN 'EXISTS (SELECT FROM pg_catalog.pg_enum AS e '
                                         'WHERE pg_catalog.pg_xact_commit_timestamp(nullif(e.xmax, ''0''::xid)) IS NOT NULL)' ELSE 'false' END))
       || CASE WHEN x.condition IS NULL AND k.has_generated IS NOT TRUE
               THEN pg_catalog.format('COPY %s %s TO STDOUT (FORMAT %s)', c.oid::regclass, '(' || k.present || ')', f.format)
               ELSE pg_catalog.format('COPY (SELECT %s FROM ONLY %s %s) TO STDOUT (FORMAT %s)', k.present, c.oid::regclass, x.condition, f.format) END,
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
      SELECT '(' || pg_catalog.string_agg(pg_catalog.quote_ident(a.attname), ', ' ORDER BY a.attnum) || ')' AS list,
             pg_catalog.string_agg(pg_catalog.quote_ident(o.object_names[3]), ', ' ORDER BY a.attnum) AS present,
             pg_catalog.string_agg(pg_catalog.format(
                 '(pg_catalog.pg_identify_object_as_address(%s::oid, %s::oid, %s)).object_names[3] IS DISTINCT FROM %L',
                 c.tableoid, c.oid, a.attnum, o.object_names[3]), ' OR ') AS is_renamed,
             pg_catalog.bool_or(pg_catalog.has_column_privilege(c.oid, a.attnum, 'SELECT') IS NULL) AS lacks_column,
             pg_catalog.bool_or(a.atttypid >= 16384) AS has_own_type, pg_catalog.bool_or(a.attgenerated <> '') AS has_generated,
             pg_catalog.bool_or(a.atttypid = ANY ((TABLE carries)::oid[])) AS carries_oids
        FROM pg_catalog.pg_attribute AS a
       CROSS JOIN LATERAL pg_catalog.pg_identify_object_as_address(c.tableoid, c.oid, a.attnum) AS o
       WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated <> 'v'
      ) AS k
 CROSS JOIN LATERAL (
      SELECT CASE WHEN k.carries_oids
                       -- Not every byte of another encoding can be converted, and binary values always are.
                       OR pg_catalog.getdatabaseencoding() <> 'UTF8'
                  THEN pg_catalog.format('text, ENCODING %L', pg_catalog.getdatabaseencoding()) ELSE 'binary' END AS format
      ) AS f
     -- The schema changes come as rows that were run already. Whoever lacks an end mark of the schema lease
     -- must not change the schema.
 WHERE s.set_name IN ('default', 'default_insert_only') AND (n.nspname <> 'pgaa' OR c.relname NOT IN ('large_object_change', 'notification'))
    OR s.set_name = 'pgaa' AND c.relname IN ('feed', 'feed_row', 'feed_step', 'feed_term',
                                             'home_term', 'incident', 'incident_decision', 'role', 'schema_change', 'schema_term',
                                             'server', 'withdrawn_change')
 ORDER BY 2 DESC, 1
