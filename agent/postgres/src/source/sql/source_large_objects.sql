-- Run on the source of a join: as source_tables.sql, for its replicated large objects. The messages of the first row create them.
-- Reads only.
WITH sent(condition) AS (VALUES ('NOT EXISTS (SELECT FROM pgaa.unsent_large_object AS u WHERE u.object = l.%s)'))
SELECT t.name, pg_catalog.pg_table_size(t.catalog::regclass), NULL,
       pg_catalog.format('COPY (SELECT %s FROM %s AS l WHERE %s) TO STDOUT (FORMAT binary)', t.list, t.catalog, pg_catalog.format(s.condition, t.key)),
       'SELECT', pg_catalog.format('COPY %s %s FROM STDIN (FORMAT binary)', t.name, t.columns)
  FROM sent AS s,
       (VALUES ('pgaa.large_object_change', '(object, action, description)', 'pg_catalog.pg_largeobject_metadata', 'oid',
                'l.oid, ''c''::"char", pgaa.describe_large_object(l.oid)'),
               ('pg_catalog.pg_largeobject', '(loid, pageno, data)', 'pg_catalog.pg_largeobject', 'loid', 'l.loid, l.pageno, l.data'))
           AS t(name, columns, catalog, key, list)
 WHERE EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata)
