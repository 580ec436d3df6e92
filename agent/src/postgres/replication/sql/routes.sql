-- For each subscription: is its provider relayed or refused, by which subscription, has its stream a gap, and is it closed? Reads only.
SELECT n.subscription::text, r.subscription IS NOT NULL, r.relay::text, pgaa.has_gap(n.origin), r.is_closed IS TRUE
  FROM pgaa.stream_nodes() AS n
  LEFT JOIN pgaa.stream_route AS r ON r.subscription = n.subscription
 WHERE n.subscription IS NOT NULL
