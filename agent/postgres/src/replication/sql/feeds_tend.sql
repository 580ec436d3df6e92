-- Registers and drops users' logical slots, and returns whether there is a feed. $1 nodes must receive a transaction before a consumer
-- gets it. The UPDATE runs last, so it locks the row of pgaa.local only briefly.
WITH required AS (UPDATE pgaa.local AS l SET feed_copies = $1::int4 WHERE l.feed_copies <> $1::int4)
SELECT pgaa.tend_feeds()
