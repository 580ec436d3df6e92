-- Check of migration 50: raises when its outcome is wrong. Reads only.
SELECT s.emptied_at FROM pgaa.feed, pgaa.feed_term, pgaa.feed_step, pgaa.feed_row, pgaa.feed_slot, pgaa.contested_row, pgaa.undone_commit,
       pgaa.failing_subscription, pgaa.stale_slot AS s, pgaa.drain, pgaa.stopped_subscription WHERE false
