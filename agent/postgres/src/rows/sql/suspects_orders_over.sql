-- Nobody waits any more for repairs of these rows: relations $1, digests $2; unless they were ordered within $3 seconds.
UPDATE pgaa.suspects AS s
   SET ordered_at = NULL
  FROM (SELECT q.relation, q.digest
        FROM ROWS FROM (pg_catalog.unnest($1::text[]), pg_catalog.unnest($2::uuid[])) AS d(relation, digest)
        JOIN pgaa.suspects AS q ON q.relation = d.relation AND q.digest = d.digest
       WHERE q.ordered_at <= pg_catalog.clock_timestamp() - $3::float8 * interval '1 second'
         FOR UPDATE OF q SKIP LOCKED) AS f
 WHERE s.relation = f.relation AND s.digest = f.digest
