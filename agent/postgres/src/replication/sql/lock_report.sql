-- The lock worker's report, or NULL. Starts that worker if the mesh uses the locks. Idempotent.
SELECT pgaa.lock_report(true) AS report
