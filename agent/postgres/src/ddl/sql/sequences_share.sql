-- Shares at most $1 such sequences, and returns a row for each. Needs the schema lease.
SELECT pgaa.share_sequence(u.oid, false) FROM (SELECT s.oid FROM pgaa.undivided_sequences() AS s(oid) LIMIT $1::int4) AS u WHERE pgaa.takes_blocks()
