-- Keeps the older row of conflict $1, as JSON.
UPDATE pgaa.undecided AS u SET older_row = $2::text::json WHERE u.conflict_id = $1
