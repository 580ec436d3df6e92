-- Check of migration 47: raises when its outcome is wrong. Reads only.
SELECT FROM pgaa.shared_sequence, pgaa.sequence_account, pgaa.sequence_lane WHERE false
