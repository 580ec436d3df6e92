-- The subscriptions whose providers are relayed or refused. Reads only.
SELECT r.subscription::text, r.relay::text FROM pgaa.stream_route AS r
