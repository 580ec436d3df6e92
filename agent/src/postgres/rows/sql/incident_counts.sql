-- How many incidents of each kind are undecided, and whether any are still to be published. Reads only.
SELECT pg_catalog.count(*) FILTER (WHERE i.kind = 'removed'), pg_catalog.count(*) FILTER (WHERE i.kind = 'undone'),
       pg_catalog.count(*) FILTER (WHERE i.kind = 'orphan'), pg_catalog.count(*) FILTER (WHERE i.kind = 'split'),
       EXISTS (SELECT FROM pgaa.incident_outbox), pg_catalog.count(*) FILTER (WHERE i.kind IN ('late', 'withdrawn')),
       pg_catalog.count(*) FILTER (WHERE i.kind ^@ 'late_' OR i.kind = 'unreadable'), pg_catalog.count(*) FILTER (WHERE i.kind = 'merged'),
       pg_catalog.count(*) FILTER (WHERE i.kind = 'counter')
  FROM pgaa.open_incidents() AS i
