-- Rows that may differ, $1 at most: those first that were named first, behind them those that a schema change has
-- queued as a precaution, whole tables last; with the time of their naming in microseconds, how long ago repairs
-- were ordered, milliseconds, when a change was committed that was skipped, and when it was deleted, microseconds,
-- whether a removed member may have written it last, and where this node has moved it. Reads only.
SELECT s.relation, s.key, s.cut, s.digest,
       (extract(epoch FROM s.named_at) * 1000000)::int8 AS queued_us,
       (extract(epoch FROM pg_catalog.clock_timestamp() - greatest(s.ordered_at, w.ordered_at)) * 1000)::int8 AS ordered,
       (extract(epoch FROM s.skipped_at) * 1000000)::int8 AS skipped_us,
       (extract(epoch FROM s.deleted_at) * 1000000)::int8 AS deleted_us,
       s.named_by = 'lost' AS lost, s.moved_to::text
  FROM (SELECT q.* FROM pgaa.suspects AS q WHERE NOT q.parked
         ORDER BY pg_catalog.cardinality(q.key) = 0, q.named_by = 'schema', q.named_at LIMIT $1) AS s
  LEFT JOIN LATERAL (SELECT q.ordered_at FROM pgaa.suspects AS q
                      WHERE q.relation = s.relation AND q.digest = pgaa.whole_table_digest() OFFSET 0) AS w ON true
 ORDER BY pg_catalog.cardinality(s.key) = 0, s.named_by = 'schema', s.named_at
