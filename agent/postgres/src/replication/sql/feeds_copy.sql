-- Creates this node's copies of the feeds' slots. Idempotent.
SELECT pgaa.copy_slots()
