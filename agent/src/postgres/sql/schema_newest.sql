-- The number of the newest schema change of each node that is here, as JSON. Reads only.
SELECT pgaa.newest_changes()::text
