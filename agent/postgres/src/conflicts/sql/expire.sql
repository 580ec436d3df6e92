-- Removes copies of rows that are older than $1 seconds and wait for no decision, and counts them: conflicts, also the oldest
-- beyond $2; with $3 repairs; with $4 decided incidents, on all nodes. Of each kind $5 at most. If that is NULL, it only counts.
WITH horizon (before) AS (
    SELECT pg_catalog.now() - $1::float8 * interval '1 second'
), conflicts AS (
    SELECT h.conflict_id FROM pgaa.conflict_history AS h, horizon AS z
     WHERE (h.local_conflict_time < z.before
            OR h.conflict_id <= (SELECT pg_catalog.max(m.conflict_id) FROM pgaa.conflict_history AS m) - $2::int8)
       -- Only the history has the versions that these incidents have lost.
       AND pg_catalog.format('%I.%I', coalesce(h.object_schema, ''), coalesce(h.object_name, '')) NOT IN (
               SELECT i.relation FROM pgaa.open_incidents() AS i WHERE i.kind IN ('conflict', 'late')
                UNION
               SELECT u.object FROM pgaa.undecided AS u)
     ORDER BY h.conflict_id
     LIMIT $5::int8
), repairs AS (
    SELECT r.id FROM pgaa.repairs AS r, horizon AS z
     WHERE $3::bool AND r.mended_at < z.before
       AND r.rule NOT IN ('a schema change of another node excludes it', 'the table has got its first primary key')
     LIMIT $5::int8
), incidents AS (
    -- The decision stays, so that the incident isn't reopened when its rows are found again.
    SELECT i.id FROM pgaa.incident AS i JOIN pgaa.incident_decision AS d ON d.id = i.id, horizon AS z
     WHERE $4::bool AND d.decided_at < z.before
     LIMIT $5::int8
), expired_tallies AS (
    DELETE FROM pgaa.conflict_tally AS t USING horizon AS z
     WHERE $5::int8 IS NOT NULL AND t.since < least(z.before, pg_catalog.now() - interval '1 day')
), expired_keys AS (
    -- Changes that name them can arrive for as long as a member is cut off.
    DELETE FROM pgaa.merged_key AS m
     WHERE $5::int8 IS NOT NULL AND m.merged_at + interval '1 day' < ALL (
               SELECT b.sent_at FROM pgaa.heartbeat AS b, pgaa.local AS l WHERE b.node = ANY (l.members) UNION ALL SELECT pg_catalog.now())
), expired_conflicts AS (
    DELETE FROM pgaa.conflict_history AS h USING conflicts AS c WHERE $5::int8 IS NOT NULL AND h.conflict_id = c.conflict_id
), expired_repairs AS (
    DELETE FROM pgaa.repairs AS r USING repairs AS c WHERE $5::int8 IS NOT NULL AND r.id = c.id
), expired_changes AS (
    DELETE FROM pgaa.withdrawn_change AS w USING incidents AS c WHERE $5::int8 IS NOT NULL AND w.incident = c.id
), expired_incidents AS (
    DELETE FROM pgaa.incident AS i USING incidents AS c WHERE $5::int8 IS NOT NULL AND i.id = c.id
)
SELECT (SELECT pg_catalog.count(*) FROM conflicts) AS conflicts, (SELECT pg_catalog.count(*) FROM repairs) AS repairs,
       (SELECT pg_catalog.count(*) FROM incidents) AS incidents
