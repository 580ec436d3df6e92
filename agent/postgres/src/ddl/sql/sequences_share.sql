-- Shares at most $1 sequences that have neither blocks nor ranges, if the mesh takes blocks. Needs the schema lease.
SELECT pgaa.share_sequences(ARRAY(SELECT s.oid FROM pgaa.undivided_sequences() AS s(oid) LIMIT $1::int4), false) WHERE pgaa.takes_blocks()
