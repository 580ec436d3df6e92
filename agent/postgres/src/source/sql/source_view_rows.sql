-- Run on the source of a join, under its snapshot: as source_tables.sql, for the materialized views that hold rows. After a refresh
-- or a rewrite the snapshot may read newer rows, and then the stream repeats that refresh. PostgreSQL copies only into tables, so the
-- joining node turns the view into a table until view_show.sql runs. Reads only.
SELECT v.name, pg_catalog.pg_table_size(c.oid), CASE WHEN pg_catalog.pg_relation_filenode(c.oid) IS NULL THEN 'dropped' END,
       CASE WHEN pg_catalog.pg_relation_size(c.oid) = 0 AND pg_catalog.pg_relation_filenode(c.oid) <> c.relfilenode
            -- The view may have become unscannable since the snapshot.
            THEN 'COPY (SELECT WHERE false) TO STDOUT'
            ELSE pg_catalog.format('DO %L; COPY (TABLE %s) TO STDOUT (ENCODING %L)', pg_catalog.format(
                     'BEGIN PERFORM FROM %s LIMIT 0; IF %1$L::regclass <> %2$s::oid THEN RAISE object_not_in_prerequisite_state; END IF; '
                     'EXCEPTION WHEN object_not_in_prerequisite_state THEN RAISE assert_failure USING MESSAGE = ''the view has changed''; END',
                     c.oid::regclass, c.oid), c.oid::regclass, pg_catalog.getdatabaseencoding()) END,
       pg_catalog.format('UPDATE pg_catalog.pg_class SET relkind = ''r'' WHERE oid = %L::regclass; TRUNCATE %1$s', v.name),
       pg_catalog.format('COPY %s FROM STDIN (ENCODING %L, FREEZE)', v.name, pg_catalog.getdatabaseencoding())
  FROM pg_catalog.pg_class AS c
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
  JOIN pgaa.local AS l ON n.nspname <> ALL (l.excluded_schemas)
 CROSS JOIN LATERAL pg_catalog.format('%I.%I', n.nspname, c.relname) AS v(name)
 WHERE c.relkind = 'm' AND c.relispopulated
 ORDER BY c.oid
