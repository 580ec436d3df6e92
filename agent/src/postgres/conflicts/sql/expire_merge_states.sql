-- One step of the expiry of what merges store. Returns in how many seconds the next is due.
SELECT pgaa.expire_merge_states()
