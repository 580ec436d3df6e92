-- The providers of the subscriptions $1 are relayed by the subscriptions $2, or refused where that is NULL. All others are
-- direct. Idempotent.
WITH direct AS (
    DELETE FROM pgaa.stream_route AS r WHERE r.subscription::text <> ALL ($1::text[])
)
INSERT INTO pgaa.stream_route (subscription, relay)
SELECT w.subscription, w.relay
  FROM ROWS FROM (pg_catalog.unnest($1::text[]), pg_catalog.unnest($2::text[])) AS w(subscription, relay)
    ON CONFLICT (subscription) DO UPDATE SET relay = excluded.relay
