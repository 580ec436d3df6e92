-- When the last heartbeat of the node $1 that has arrived here was committed, microseconds. Reads only.
SELECT (extract(epoch FROM coalesce(pg_catalog.pg_xact_commit_timestamp(h.xmin), h.sent_at)) * 1000000)::int8
  FROM pgaa.heartbeat AS h
 WHERE h.node = $1
