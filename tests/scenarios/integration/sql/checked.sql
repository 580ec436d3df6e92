-- The errors that plpgsql_check finds in the functions of the schema pgaa: a trigger function once for each of its tables there.
SELECT DISTINCT f.proname || ': ' || c.message
  FROM pg_proc AS f
  JOIN pg_language AS l ON l.oid = f.prolang AND l.lanname = 'plpgsql'
  LEFT JOIN pg_trigger AS t ON t.tgfoid = f.oid
 CROSS JOIN LATERAL plpgsql_check_function_tb(f.oid, coalesce(t.tgrelid, 0), fatal_errors => false) AS c
 WHERE f.pronamespace = 'pgaa'::regnamespace AND (f.prorettype <> 'trigger'::regtype OR t.oid IS NOT NULL) AND c.level = 'error'
 ORDER BY 1
