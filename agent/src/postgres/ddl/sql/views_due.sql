-- The requests of each materialized view that is to be refreshed now, in their order, and until when the changes of all
-- members have arrived.
SELECT d.requests, d.arrived::text FROM pgaa.due_refreshes() AS d
