-- Gives this node its own ranges of the sequences that it was copied with. Idempotent.
SELECT pgaa.take_own_ranges()
