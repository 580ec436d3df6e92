-- emptying_ddl
-- Writes the statement that empties those of the tables $1 ('schema.table', quoted where needed) that
-- are replicated here, together, so that foreign keys among them are in nobody's way. No row
-- where none is. Where a trigger of an ordinary role would fire, an owner of the tables empties them, which
-- fails when they have several. Reads only.
SELECT CASE WHEN NOT pg_catalog.bool_or(w.coded) THEN w.statement
            ELSE pg_catalog.format('SELECT pgaa.run_as(%L, NULL, %L, NULL, NULL, NULL)',
                     pg_catalog.min(w.owner), w.statement) END
  FROM (SELECT 'TRUNCATE ' || pg_catalog.string_agg(
                   pg_catalog.format('ONLY %I.%I', n.nspname, c.relname), ', ') OVER () AS statement,
               pg_catalog.pg_get_userbyid(c.relowner)::text AS owner,
               -- 32 is TRUNCATE in pg_trigger.tgtype.
               EXISTS (SELECT FROM pg_catalog.pg_trigger AS g
                         JOIN pg_catalog.pg_proc AS f ON f.oid = g.tgfoid
                         JOIN pg_catalog.pg_roles AS r ON r.oid = f.proowner
                        WHERE g.tgrelid = c.oid AND g.tgenabled IN ('A', 'R') AND g.tgtype & 32 <> 0
                          AND NOT r.rolsuper) AS coded
          FROM pglogical.replication_set_table AS t
          JOIN pglogical.replication_set AS s ON s.set_id = t.set_id
          JOIN pglogical.local_node AS here ON here.node_id = s.set_nodeid
          JOIN pg_catalog.pg_class AS c ON c.oid = t.set_reloid
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
         WHERE s.set_name IN ('default', 'default_insert_only') AND c.relkind = 'r'
           AND pg_catalog.format('%I.%I', n.nspname, c.relname) = ANY ($1::text[])) AS w
 GROUP BY w.statement
