-- Removes what keeps late rows from crashing pglogical, unless there have been more schema changes than $1 (as `schema_changes`
-- counts them). Returns whether it did. Idempotent.
SELECT pgaa.restore_after($1)
