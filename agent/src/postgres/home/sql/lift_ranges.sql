-- Lifts the ranges of at most $1 sequences, and returns whether any may be left. Idempotent.
SELECT CASE WHEN pgaa.shares_sequences() THEN pgaa.lift_some_ranges($1::int4) = $1::int4 ELSE false END
