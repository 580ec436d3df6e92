-- Forgets that this node has the slot $1, so that its absence doesn't count as a user's drop. Idempotent.
DELETE FROM pgaa.feed_slot AS k WHERE k.feed = pgaa.slot_label($1::text)
