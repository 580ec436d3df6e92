-- The comments that would end conflicts of the table $2, or of any, judged by the 1,000 latest since $1 (milliseconds since
-- 1970): each table, a statement, and whether that declares a counter. The history has no old values, so a column counts as
-- written if it varies within a row's conflicts. Reads only.
WITH met AS (
    SELECT c.oid, h.object_schema || '.' || h.object_name AS object, h.object_key, h.local_tuple, h.remote_tuple
      FROM pgaa.conflict_history AS h
      JOIN pg_catalog.pg_class AS c ON c.oid = pg_catalog.to_regclass(pg_catalog.quote_ident(h.object_schema) || '.' || pg_catalog.quote_ident(h.object_name))
     WHERE h.local_conflict_time >= timestamptz '1970-01-01 00:00:00+00' + $1::int8 * interval '1 ms'
       AND h.conflict_type = 'update_update'
       AND ($2::text IS NULL OR h.object_name = $2 OR h.object_schema || '.' || h.object_name = $2)
     ORDER BY h.conflict_id DESC LIMIT 1000
), by_row AS (
    SELECT m.oid, m.object, v.key::name AS name, pg_catalog.count(DISTINCT pg_catalog.quote_nullable(v.value)) > 1 AS varies,
           pg_catalog.bool_or(v.value IS NULL) AS has_null
      FROM met AS m, pg_catalog.unnest(ARRAY[m.local_tuple, m.remote_tuple]) AS t(fields), pg_catalog.json_each_text(t.fields::json) AS v
     WHERE pg_catalog.json_typeof(t.fields::json) = 'object' AND v.value IS DISTINCT FROM '(unchanged)'
     GROUP BY m.oid, m.object, v.key, m.object_key
), by_column AS (
    SELECT b.oid, b.object, a.attnum, b.name, a.attnotnull, pg_catalog.bool_or(b.varies) AS varies, pg_catalog.bool_or(b.has_null) AS has_null,
           pg_catalog.sum(pg_catalog.bool_or(b.varies)::int4) OVER (PARTITION BY b.oid) AS varying
      FROM by_row AS b
      JOIN pg_catalog.pg_attribute AS a ON a.attrelid = b.oid AND a.attname = b.name
     WHERE EXISTS (SELECT FROM pg_catalog.pg_index AS x WHERE x.indrelid = b.oid AND x.indisprimary AND x.indimmediate)
     GROUP BY b.oid, b.object, a.attnum, a.attnotnull, b.name
), wanted AS (
    SELECT c.oid, c.object, c.attnum, pg_catalog.format('COLUMN %s.%I', c.oid::regclass, c.name) AS target, '@merge(add)' AS mark,
           CASE WHEN NOT c.attnotnull THEN pg_catalog.format('ALTER TABLE %s ALTER %I SET NOT NULL; ', c.oid::regclass, c.name) END AS first
      FROM by_column AS c WHERE c.varies AND NOT c.has_null AND pgaa.why_no_counter(c.oid, c.name) IS NULL
     UNION
    SELECT c.oid, c.object, 0, pg_catalog.format('TABLE %s', c.oid::regclass), '@merge(columns)', NULL FROM by_column AS c WHERE c.varying > 1
)
SELECT w.object, pg_catalog.format('%sCOMMENT ON %s IS %L', w.first, w.target, pg_catalog.concat_ws(' ', d.description, w.mark)) AS statement, w.attnum > 0 AS is_counter
  FROM wanted AS w
  LEFT JOIN pg_catalog.pg_description AS d ON d.objoid = w.oid AND d.classoid = 'pg_catalog.pg_class'::regclass AND d.objsubid = w.attnum
 WHERE NOT EXISTS (SELECT FROM pgaa.merge_rule AS r
                    WHERE r.relation = w.oid::int8 AND CASE w.attnum WHEN 0 THEN r.by_column ELSE w.attnum = ANY (r.counters) END)
 ORDER BY 1, w.attnum
 LIMIT 20
