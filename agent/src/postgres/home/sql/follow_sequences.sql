-- Advances the sequences to the values $1 of other nodes; with $2 beyond them.
SELECT pgaa.follow_sequences($1::text[], $2::bool)
