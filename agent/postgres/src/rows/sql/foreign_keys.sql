-- Writes the queries that find rows which refer to nothing, for the foreign keys of the tables $1
-- ('schema.table', quoted where needed), and if $2 for those to them. Replication checks no foreign key: a row that refers to
-- one which another node deletes meanwhile is left without it. Columns: the constraint, the table
-- that refers, the table that is referred to, and a query ($1 text[], all
-- columns of the first primary key of that table, of the second, ...) for primary keys of rows that
-- refer to nothing: among those of these keys, or among those that refer to these keys. A foreign key
-- to other columns than the primary key is not looked at from that side. Then, for the foreign keys of
-- the tables, a query ($1 text[] key behind which, $2 text[] last key) for those in a range of
-- its keys; NULL for the foreign keys to them. In a table without a key, the missing values stand for their
-- orphans, and there is only one range. Follows columns.sql. Reads only.
-- The subquery runs for each table: joins of all their keys would take quadratic time.
SELECT q.* FROM pg_catalog.unnest($1::text[]) AS asked(name), pg_catalog.to_regclass(asked.name) AS it(oid), LATERAL (
WITH keys AS (
    SELECT k.oid, k.conname, k.conrelid, k.confrelid, k.conkey, k.confkey, k.referred
      FROM (SELECT k.*, false AS referred FROM pg_catalog.pg_constraint AS k WHERE k.conrelid = it.oid
             UNION ALL
            SELECT k.*, true
              FROM pg_catalog.pg_constraint AS k
             WHERE $2::bool AND (k.confrelid = it.oid
                    OR k.confrelid IN (SELECT a.relid FROM pg_catalog.pg_partition_ancestors(it.oid) AS a))) AS k
     WHERE k.contype = 'f'
       -- Those of the partitions that are referred to stand for parts of another one.
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint AS up
                        WHERE up.oid = k.conparentid AND up.conrelid = k.conrelid)
), pairs AS (
    SELECT keys.oid, keys.referred,
           pg_catalog.string_agg(CASE
               WHEN r.kind = f.kind THEN pgaa.equality(r.attrelid, r.attname, pg_catalog.format('p.%I', r.attname),
                                                       pg_catalog.format('c.%I', f.attname))
               ELSE pg_catalog.format('%s = %s',
                        pg_catalog.format(r.written, pg_catalog.format('p.%I', r.attname)),
                        pg_catalog.format(f.written, pg_catalog.format('c.%I', f.attname)))
               END, ' AND ') AS same,
           pg_catalog.string_agg(pg_catalog.format('c.%I IS NOT NULL', f.attname), ' AND ') AS whole,
           pg_catalog.format('pg_catalog.concat_ws('', '', %s)', pg_catalog.string_agg(
               pg_catalog.format(f.written, pg_catalog.format('c.%I', f.attname)), ', ' ORDER BY f.attname)) AS missing
      FROM keys
     CROSS JOIN LATERAL ROWS FROM (pg_catalog.unnest(keys.conkey), pg_catalog.unnest(keys.confkey))
           AS a(here, there)
      JOIN columns AS f ON f.attrelid = keys.conrelid AND f.attnum = a.here
      JOIN columns AS r ON r.attrelid = keys.confrelid AND r.attnum = a.there
     GROUP BY keys.oid, keys.referred
), primaries AS (
    SELECT x.indrelid, pg_catalog.max(x.indnkeyatts) AS width,
           pg_catalog.array_agg(p.attnum ORDER BY p.place) AS list,
           pg_catalog.string_agg(pg_catalog.format('c.%I', a.attname), ', ' ORDER BY p.place) AS names,
           pg_catalog.string_agg(pg_catalog.format(a.written, pg_catalog.format('c.%I', a.attname)),
               ', ' ORDER BY p.place) AS texts,
           pg_catalog.string_agg(pg_catalog.format(a.read, pg_catalog.format(
               '($1::text[])[%s + w.i * %s]', p.place, x.indnkeyatts)) || pg_catalog.concat(' AS k', p.place), ', ') AS given,
           pg_catalog.string_agg(pgaa.equality(a.attrelid, a.attname, pg_catalog.format('c.%I', a.attname),
               pg_catalog.concat('g.k', p.place)), ' AND ') AS is_given,
           pg_catalog.string_agg(pg_catalog.format(a.read,
               pg_catalog.format('($1::text[])[%s]', p.place)), ', ' ORDER BY p.place) AS after,
           pg_catalog.string_agg(pg_catalog.format(a.read,
               pg_catalog.format('($2::text[])[%s]', p.place)), ', ' ORDER BY p.place) AS upto,
           pg_catalog.format('pg_catalog.generate_series(0, '
               'coalesce(pg_catalog.array_length($1::text[], 1), 0) / %s - 1) AS w(i)', pg_catalog.max(x.indnkeyatts)) AS asked
      FROM pg_catalog.pg_index AS x
     CROSS JOIN LATERAL pg_catalog.unnest(x.indkey) WITH ORDINALITY AS p(attnum, place)
      JOIN columns AS a ON a.attrelid = x.indrelid AND a.attnum = p.attnum
     WHERE p.place <= x.indnkeyatts
       AND x.indexrelid = ANY (ARRAY(SELECT pgaa.key_index(k.conrelid) FROM keys AS k
                                       UNION SELECT pgaa.key_index(k.confrelid) FROM keys AS k))
     GROUP BY x.indexrelid, x.indrelid
), refers AS (
    -- The values of the primary key that is referred to, and the condition that a row refers to them.
    SELECT keys.oid, pg_catalog.count(*) AS width,
           pg_catalog.string_agg(CASE
               WHEN r.kind = f.kind THEN pgaa.equality(r.attrelid, r.attname, pg_catalog.format('c.%I', f.attname),
                                                       pg_catalog.concat('g.k', p.place))
               ELSE pg_catalog.concat(pg_catalog.format(f.written, pg_catalog.format('c.%I', f.attname)), ' = g.k', p.place)
               END, ' AND ') AS is_given,
           pg_catalog.string_agg(CASE WHEN r.kind = f.kind THEN pg_catalog.format(r.read, v.value)
                                      ELSE v.value END || pg_catalog.concat(' AS k', p.place), ', ') AS given
      FROM keys
      JOIN primaries AS pk ON pk.indrelid = keys.confrelid
     CROSS JOIN LATERAL pg_catalog.unnest(pk.list) WITH ORDINALITY AS p(attnum, place)
     CROSS JOIN LATERAL ROWS FROM (pg_catalog.unnest(keys.conkey), pg_catalog.unnest(keys.confkey))
           AS a(here, there)
      JOIN columns AS f ON f.attrelid = keys.conrelid AND f.attnum = a.here
      JOIN columns AS r ON r.attrelid = keys.confrelid AND r.attnum = a.there
     CROSS JOIN LATERAL (SELECT pg_catalog.format('($1::text[])[%s + w.i * %s]', p.place, pk.width)
                                    AS value) AS v
     WHERE p.attnum = a.there AND keys.referred
     GROUP BY keys.oid
), names AS (
    SELECT c.oid, pg_catalog.format('%I.%I', n.nspname, c.relname) AS name,
           -- A foreign key binds partitions, but no other children.
           pg_catalog.format('%s%I.%I', CASE c.relkind WHEN 'r' THEN 'ONLY ' END, n.nspname, c.relname) AS source,
           -- For a format.
           pg_catalog.replace(pg_catalog.pg_get_userbyid(c.relowner), '%', '%%') AS owner,
           EXISTS (SELECT FROM coded WHERE coded.oid = c.oid) AS coded
      FROM pg_catalog.pg_class AS c
      JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
     WHERE c.oid = ANY (ARRAY(SELECT k.conrelid FROM keys AS k UNION SELECT k.confrelid FROM keys AS k))
)
SELECT k.conname::text, c.name, p.name,
       pg_catalog.format(w.one, pg_catalog.format(o.query, CASE
           WHEN k.referred OR child.indrelid IS NOT NULL THEN pg_catalog.format(
               'EXISTS (SELECT FROM (SELECT %s FROM %s OFFSET 0) AS g WHERE %s)',
               CASE WHEN k.referred THEN r.given ELSE child.given END,
               CASE WHEN k.referred THEN parent.asked ELSE child.asked END,
               CASE WHEN k.referred THEN r.is_given ELSE child.is_given END)
           ELSE pairs.missing || ' = ANY ($1::text[])' END)),
       CASE WHEN NOT k.referred THEN pg_catalog.format(w.range, pg_catalog.format(o.query, CASE
           WHEN child.indrelid IS NOT NULL THEN pg_catalog.format(
               '($1::text[] IS NULL OR (%s) > (%s)) AND ($2::text[] IS NULL OR (%s) <= (%s))',
               child.names, child.after, child.names, child.upto)
           ELSE '$1::text[] IS NULL AND $2::text[] IS NULL' END)) END
  FROM keys AS k
  JOIN pairs ON pairs.oid = k.oid AND pairs.referred = k.referred
  JOIN names AS c ON c.oid = k.conrelid
  JOIN names AS p ON p.oid = k.confrelid
 CROSS JOIN LATERAL (
      SELECT CASE WHEN c.coded OR p.coded THEN pg_catalog.format(
                      'SELECT pgaa.run_as(%L, NULL, %%L, $1::text[], NULL, NULL)', c.owner)
                  ELSE '%s' END AS one,
             CASE WHEN c.coded OR p.coded THEN pg_catalog.format(
                      'SELECT pgaa.run_as(%L, NULL, %%L, $1::text[], $2::text[], ''{}'')', c.owner)
                  ELSE '%s' END AS range
      ) AS w
  LEFT JOIN primaries AS child ON child.indrelid = k.conrelid
 CROSS JOIN LATERAL (
      -- A format string. The condition on the rows is filled in later.
      SELECT pg_catalog.concat(
                 pg_catalog.replace(pg_catalog.format('SELECT %s FROM %s AS c WHERE %s AND NOT EXISTS (SELECT FROM %s AS p WHERE %s)',
                     CASE WHEN child.indrelid IS NULL THEN pg_catalog.format('DISTINCT ARRAY[%s]', pairs.missing)
                          ELSE pg_catalog.format('ARRAY[%s]', child.texts) END,
                     c.source, pairs.whole, p.source, pairs.same), '%', '%%'),
                 ' AND %s LIMIT 1000')) AS o(query)
  LEFT JOIN primaries AS parent ON parent.indrelid = k.confrelid
  LEFT JOIN refers AS r ON r.oid = k.oid AND r.width = parent.width
 WHERE (NOT k.referred OR r.given IS NOT NULL)
   -- Each partition has the foreign key too.
   AND (child.indrelid IS NOT NULL OR c.source ^@ 'ONLY ')
 ORDER BY 1, 2, k.referred
) AS q(name, child, parent, keys_query, range_query)
