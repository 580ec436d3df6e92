-- Like suspects_settle, while a member is down: the rows stay, with the times of their deletes. What was skipped of a
-- whole table is noted with each of its differing rows by now.
UPDATE pgaa.suspects AS s
   SET parked = true, ordered_at = NULL, deleted_at = CASE WHEN NOT s.cut THEN s.deleted_at END,
       skipped_at = CASE WHEN NOT s.cut THEN s.skipped_at END
  FROM ROWS FROM (pg_catalog.unnest($1::text[]), pg_catalog.unnest($2::uuid[]),
                  pg_catalog.unnest($3::int8[])) AS d(relation, digest, named_us)
 WHERE s.relation = d.relation AND s.digest = d.digest
   AND (extract(epoch FROM s.named_at) * 1000000)::int8 <= d.named_us
