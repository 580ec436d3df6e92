-- Ends a term that a restore or an earlier release has left open, without dividing the sequences. Only the term's home knows that it is
-- over, so another node may end it only if that home is no longer a member. Idempotent.
SELECT pgaa.end_term(-2) FROM pgaa.latest_term_node() AS t(node) WHERE t.node >= 0 AND coalesce(pgaa.origin_of(t.node) = 0, true)
