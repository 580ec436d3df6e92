-- How many incidents of each kind are undecided, and whether any are still to be published. Reads only.
SELECT pg_catalog.count(*) FILTER (WHERE i.kind = 'removed') AS removed, pg_catalog.count(*) FILTER (WHERE i.kind = 'undone') AS undone,
       pg_catalog.count(*) FILTER (WHERE i.kind = 'orphan') AS orphan, pg_catalog.count(*) FILTER (WHERE i.kind = 'split') AS split,
       EXISTS (SELECT FROM pgaa.incident_outbox) AS has_outbox, pg_catalog.count(*) FILTER (WHERE i.kind IN ('late', 'withdrawn')) AS late,
       pg_catalog.count(*) FILTER (WHERE i.kind ^@ 'late_' OR i.kind = 'unreadable') AS set_aside, pg_catalog.count(*) FILTER (WHERE i.kind = 'merged') AS merged,
       pg_catalog.count(*) FILTER (WHERE i.kind = 'counter') AS counter, pg_catalog.count(*) FILTER (WHERE i.kind = 'restored') AS restored,
       pg_catalog.count(*) FILTER (WHERE i.kind = 'conflict') AS conflict
  FROM pgaa.open_incidents() AS i
