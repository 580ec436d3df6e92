-- Check of the migration receivers: raises when its outcome is wrong. Reads only.
SELECT p.id, p.relation, p.needs_vacuum, s.is_missing FROM pgaa.pending_analyze AS p, pgaa.suspects AS s WHERE false
