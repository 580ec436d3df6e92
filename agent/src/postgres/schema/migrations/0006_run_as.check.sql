-- Check of migration 6: raises when its outcome is wrong. Changes nothing.
DO $check$
BEGIN
    IF (SELECT pg_catalog.count(*) FROM pgaa.run_as(
            current_user::text, NULL, 'SELECT ARRAY[$1[1], $2[1], $3[1]]', '{a}', '{b}', '{c}') AS r
         WHERE r = '{a,b,c}') <> 1 THEN
        RAISE EXCEPTION 'pgaa.run_as must return the rows of its statement';
    END IF;
END
$check$
