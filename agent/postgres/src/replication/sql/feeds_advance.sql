-- Advances this node's copies as far as their consumers have confirmed. Idempotent.
SELECT pgaa.advance_slots()
