-- Are repairs of the whole table $1 ordered, and is anything else queued for own_deletes_of.sql to find? This check spares that far slower
-- statement. Reads only.
SELECT EXISTS (SELECT FROM pgaa.suspects AS q WHERE q.relation = $1 AND q.digest = pgaa.whole_table_digest() AND q.ordered_at IS NOT NULL) AS ordered,
       (SELECT true FROM pgaa.suspects AS q
         WHERE q.relation = $1 AND (q.digest <> pgaa.whole_table_digest() OR q.deleted_at IS NOT NULL OR q.skipped_at IS NOT NULL)
         ORDER BY q.digest LIMIT 1) IS NOT NULL
       OR EXISTS (SELECT FROM pgaa.conflict_inbox AS i WHERE i.suspects IS NOT NULL) AS has_more
