-- Runs schema changes that another node had ($1, as `schema_missed_query` returns them). Does nothing while an apply
-- worker is busy with a long transaction: the changes may be in it, or behind it.
SELECT pgaa.run_missed($1::text::jsonb)
 WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_stat_activity AS a
                    WHERE a.backend_type ~ '^pglogical apply' AND a.backend_xid IS NOT NULL
                      AND a.wait_event IS DISTINCT FROM 'PgSleep'
                      AND a.xact_start < pg_catalog.clock_timestamp() - interval '2 s')
