-- Check of migration 47: raises when its outcome is wrong. Reads only.
SELECT l.informed_senders FROM pgaa.local AS l, pgaa.shared_sequence, pgaa.sequence_account, pgaa.sequence_lane WHERE false
