-- Sends this node's positions if a sender has started. Returns the sequences that come to an end, and those with ranges that overlap.
WITH checked AS MATERIALIZED (SELECT c.* FROM pgaa.local AS l, pgaa.check_sequences(l.informed_senders) AS c),
     noted AS (UPDATE pgaa.local AS l SET informed_senders = c.senders FROM checked AS c WHERE l.informed_senders <> c.senders)
SELECT c.ending, c.overlapping FROM checked AS c
