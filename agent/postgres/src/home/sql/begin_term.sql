-- Records the term $2 of the home $1, whose election lacked $3 servers. Idempotent.
SELECT CASE WHEN $1::int8 = 0 THEN pgaa.begin_term() END, pgaa.record_history($1::int8, $2::int8, $3::int4)
