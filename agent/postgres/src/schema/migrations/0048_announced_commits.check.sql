-- Check of migration 48: raises when its outcome is wrong. Reads only.
SELECT FROM pgaa.schema_commits_requested, pgaa.schema_commits_announced WHERE false
