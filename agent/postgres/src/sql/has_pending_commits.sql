-- Is a late commit of the home $1 yet to be replayed, or with NULL one of any home? Reads only.
SELECT EXISTS (SELECT FROM pgaa.pending_commits() AS p WHERE p.home = coalesce($1::int8, p.home))
