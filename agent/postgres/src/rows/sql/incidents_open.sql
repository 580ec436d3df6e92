-- The oldest $3 undecided incidents, as JSON; only those of the kind $2, if that is given. With $1 only the one with this
-- number, and with its lost row or more changes than can be shown. Reads only.
SELECT pg_catalog.json_build_object(
           'id', i.id, 'kind', i.kind, 'recorded_at', i.recorded_at, 'table', pgaa.present_name(i.relation), 'key', i.key,
           'other_table', pgaa.present_name(i.other_relation), 'other_key', i.other_key,
           'reason', CASE WHEN i.kind ^@ 'late_' OR i.kind IN ('withdrawn', 'merged', 'counter', 'unreadable') THEN i.kept_row ->> 'reason' END,
           'lost_row', CASE WHEN i.id = $1::int8 AND i.kind <> 'withdrawn' THEN i.lost_row END,
           'lost_rows', ARRAY(SELECT CASE WHEN h.conflict_resolution = 'apply_remote' THEN h.local_tuple ELSE h.remote_tuple END
                                FROM pgaa.conflict_history AS h
                               WHERE i.id = $1::int8 AND i.kind = 'conflict'
                                 AND coalesce(h.concurrent, h.conflict_type = 'delete_update' AND h.local_commit_time IS NULL)
                                 AND ARRAY[h.object_schema, h.object_name]::text[] = pg_catalog.parse_ident(i.relation)
                                 AND h.local_conflict_time > ALL (
                                         SELECT d.decided_at FROM pgaa.incident_decision AS d JOIN pgaa.incident AS o ON o.id = d.id
                                          WHERE o.kind = i.kind AND o.relation = i.relation)
                               ORDER BY h.conflict_id LIMIT 12),
           'large_objects', coalesce((SELECT e.last -> 2 -> 'large_objects'
                                        FROM pgaa.undo_log AS u, LATERAL (SELECT u.changes::jsonb -> -1) AS e(last)
                                       WHERE (u.term, u.ticket) = (c.term, c.ticket) AND e.last ->> 0 IS NULL), '[]'),
           'later_rows', ARRAY(SELECT pg_catalog.json_build_array(n.name, pgaa.key_in(coalesce(s.new_row, s.old_row), pg_catalog.to_regclass(n.name)))
                                 FROM (SELECT a.* FROM pgaa.late_commit AS l
                                         JOIN pgaa.late_outcome AS o ON o.late_commit = l.id AND NOT o.is_withdrawn
                                         JOIN pgaa.saved_change AS a ON a.late_commit = l.id AND a.relation IS NOT NULL
                                        WHERE l.term = c.term AND l.ticket > c.ticket ORDER BY l.ticket, a.place LIMIT 1000) AS s,
                                      pgaa.present_name(s.relation) AS n(name)),
           'changes', ARRAY(SELECT pg_catalog.json_build_object('table', w.relation, 'old_row', w.old_row, 'new_row', w.new_row)
                              FROM pgaa.withdrawn_change AS w WHERE w.incident = $1::int8 AND w.place > 0 ORDER BY w.place LIMIT 20000))::text
  FROM pgaa.open_incidents() AS i
  LEFT JOIN pgaa.late_commit AS c ON c.id = $1::int8 AND i.kind = 'withdrawn'
 WHERE i.id = coalesce($1::int8, i.id) AND i.kind = coalesce($2::text, i.kind)
 ORDER BY i.recorded_at, i.id
 LIMIT $3
