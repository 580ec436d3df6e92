-- Records the term $2 of the home $1, to whose election $3 servers reported no position. Idempotent.
SELECT CASE WHEN $1::int8 = 0 THEN pgaa.begin_term() END, pgaa.record_history($1::int8, $2::int8, $3::int4)
