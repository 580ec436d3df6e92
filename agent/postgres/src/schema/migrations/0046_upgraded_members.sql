-- Migration 46: no feature waits for other members any more, because none older than 0.6.0 runs beside this one. Runs once,
-- in a transaction.

-- Large objects stay on their node until somebody sends them. Those of a member that has begun to send earlier have come with
-- their origin.
INSERT INTO pgaa.unsent_large_object
SELECT m.oid
  FROM pg_catalog.pg_largeobject_metadata AS m
 WHERE CASE WHEN (SELECT NOT l.sends_whole_database FROM pgaa.local AS l) THEN NOT EXISTS (
            SELECT FROM pg_catalog.pg_xact_commit_timestamp_origin(m.xmin) AS o
              JOIN pg_catalog.pg_replication_origin AS r ON r.roident = o.roident AND r.roname ~ '^pgl_') END
    ON CONFLICT DO NOTHING;

-- Each node has filled its extensions' tables by itself, so they are compared.
INSERT INTO pgaa.unverified_table (relation, state)
SELECT c.oid, 'unsent'
  FROM pg_catalog.pg_extension AS e
  JOIN pg_catalog.pg_class AS c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r' AND c.relpersistence = 'p'
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
  JOIN pgaa.local AS l ON NOT l.sends_whole_database AND n.nspname <> ALL (l.excluded_schemas)
 WHERE e.extname <> 'pglogical'
    ON CONFLICT (relation) DO NOTHING;

-- Agents and functions of 0.6.0 still read both.
UPDATE pgaa.local SET awaits_upgrade = false, sends_whole_database = true;

-- Releases of 0.1 read older rows through this slot, and nobody advances it any more.
SELECT pg_catalog.pg_drop_replication_slot(s.slot_name)
  FROM pg_catalog.pg_replication_slots AS s
 WHERE s.slot_name = 'pgaa_conflicts' AND s.database = pg_catalog.current_database()
