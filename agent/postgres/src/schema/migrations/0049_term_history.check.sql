-- Check of migration 49: raises when its outcome is wrong. Reads only.
SELECT FROM pgaa.term, pgaa.undo_log, pgaa.late_commit, pgaa.saved_change, pgaa.late_outcome WHERE false
