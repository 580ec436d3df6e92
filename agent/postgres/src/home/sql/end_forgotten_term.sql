-- Ends a term that was left without a division, by a restore or an earlier release. Only its home knows that it is over, unless
-- that is no member. Idempotent.
SELECT pgaa.end_term(-2) FROM pgaa.latest_term_node() AS t(node) WHERE t.node >= 0 AND coalesce(pgaa.origin_of(t.node) = 0, true)
