-- Can own_deletes_of.sql find anything for the table $1? Planning that statement takes longer than this one. Reads only.
SELECT (SELECT true FROM pgaa.suspects AS q WHERE q.relation = $1 ORDER BY q.digest LIMIT 1) IS NOT NULL
       OR EXISTS (SELECT FROM pgaa.conflict_inbox AS i WHERE i.suspects IS NOT NULL)
