-- The sequences of which the nodes take blocks, and whether each ends at its maximum. Reads only.
SELECT h.sequence::oid, h.step > 0 AND h.period = 0 AS ends FROM pgaa.shared_sequence AS h
