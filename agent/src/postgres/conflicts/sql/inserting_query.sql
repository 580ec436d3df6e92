-- Writes the query that inserts rows into the table $1 ('schema.table', quoted where needed) with the rights of
-- its owner, whose code may run, and tells the columns whose values it takes: all but generated ones. The
-- query's value is a text[]: the values of the first row in the order of these columns, of the second, and so
-- on. Rows that can't exist beside one that is there are left out, and the query returns one row for each of the
-- others. No row where there is no such table.
-- Follows columns.sql. Reads only.
, it AS (
    SELECT c.oid, pg_catalog.format('%I.%I', n.nspname, c.relname) AS name,
           pg_catalog.pg_get_userbyid(c.relowner)::text AS owner,
           EXISTS (SELECT FROM pg_catalog.pg_index AS x WHERE x.indrelid = c.oid AND NOT x.indimmediate) AS defers
      FROM pg_catalog.pg_class AS c
      JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
     WHERE c.relkind = 'r' AND pg_catalog.format('%I.%I', n.nspname, c.relname) = $1
), settable AS (
    SELECT c.attname, c.read, pg_catalog.row_number() OVER (ORDER BY c.attname) AS place,
           pg_catalog.count(*) OVER () AS width
      FROM columns AS c
      JOIN it ON it.oid = c.attrelid
     WHERE c.attgenerated = ''
), cols AS (
    SELECT pg_catalog.max(s.width) AS width,
           pg_catalog.array_agg(s.attname::text ORDER BY s.place) AS list,
           pg_catalog.string_agg(pg_catalog.quote_ident(s.attname), ', ' ORDER BY s.place) AS names,
           pg_catalog.string_agg(pg_catalog.format(s.read,
               pg_catalog.format('($1::text[])[%s + w.i * %s]', s.place, s.width)), ', '
               ORDER BY s.place) AS given
      FROM settable AS s
)
SELECT pg_catalog.format(CASE WHEN it.defers THEN 'SELECT FROM pgaa.insert_fitting(%L, %L, $1::text[], %s)'
                              ELSE 'SELECT FROM pgaa.run_as(%L, NULL, %L, $1::text[], NULL, NULL)' END, it.owner,
           pg_catalog.format('INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %s FROM '
               'pg_catalog.generate_series(0, pg_catalog.array_length($1::text[], 1) / %s - 1) AS w(i) '
               '%s RETURNING ARRAY[NULL::text]', it.name, cols.names, cols.given, cols.width,
               CASE WHEN NOT it.defers THEN 'ON CONFLICT DO NOTHING' END), cols.width),
       cols.list
  FROM it, cols
 WHERE cols.width > 0
