-- Replays some late commits of the home $1, and returns whether there were any.
SELECT pgaa.replay_late_commits($1::int8)
