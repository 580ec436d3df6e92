-- Writes what lets ordinary roles define again what they like, and sends their schema changes nowhere: no other node
-- runs them any more.
SELECT pg_catalog.format('ALTER EXTENSION pglogical DROP EVENT TRIGGER %I', t.evtname)
  FROM pg_catalog.pg_event_trigger AS t
  JOIN pg_catalog.pg_depend AS d ON d.classid = 'pg_catalog.pg_event_trigger'::regclass AND d.objid = t.oid
 WHERE t.evtname ~ '^pgaa_(caller|schema_[0-9])$' AND d.deptype = 'e'
UNION ALL
SELECT pg_catalog.format('DROP EVENT TRIGGER %I', t.evtname)
  FROM pg_catalog.pg_event_trigger AS t
 WHERE t.evtname ~ '^pgaa_(caller|schema_[0-9])$'
UNION ALL
SELECT 'CREATE EVENT TRIGGER pgaa_drop ON ddl_command_start EXECUTE FUNCTION pgaa.begin_drop(); '
       'ALTER EXTENSION pglogical ADD EVENT TRIGGER pgaa_drop'
 WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger AS t WHERE t.evtname = 'pgaa_drop')
