-- The ticket of a commit that waits to be announced, if there is one. Reads only.
SELECT CASE WHEN r.last_value > a.last_value THEN r.last_value END
  FROM pgaa.schema_commits_requested AS r, pgaa.schema_commits_announced AS a
