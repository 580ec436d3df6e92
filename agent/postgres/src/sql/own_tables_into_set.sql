-- Puts our own replicated tables into the replication set $1, where that is there and they are not in it.
-- For the tables that carry messages, only inserts are replicated. Idempotent.
SELECT pglogical.replication_set_add_table(s.set_name, c.oid)
  FROM pglogical.replication_set AS s
  JOIN pglogical.local_node AS here ON here.node_id = s.set_nodeid
  JOIN pg_catalog.pg_namespace AS n ON n.nspname = 'pgaa'
  JOIN pg_catalog.pg_class AS c ON c.relnamespace = n.oid
 WHERE s.set_name = CASE WHEN c.relname IN ('feed', 'feed_row', 'feed_step', 'feed_term',
                                            'heartbeat', 'home_term', 'incident', 'incident_decision', 'lease_term', 'role',
                                            'schema_change', 'schema_term', 'sequence_value', 'server', 'withdrawn_change', 'withdrawn_commit') THEN $1::name
                         WHEN c.relname IN ('large_object_change', 'late_commit', 'late_outcome', 'notification', 'row_change', 'saved_change', 'term',
                                            'undo_log', 'view_change', 'view_refresh') THEN 'default_insert_only' END
   AND NOT EXISTS (SELECT FROM pglogical.replication_set_table AS t
                    WHERE t.set_id = s.set_id AND t.set_reloid = c.oid)
