-- Check of migration 8: raises when its outcome is wrong. Changes nothing.
DO $check$
BEGIN
    IF pgaa.need_schema_lease() <> 0 THEN
        RAISE EXCEPTION 'pgaa.need_schema_lease must return 0 before the agent has said otherwise';
    END IF;
    PERFORM pgaa.check_schema_lease(0);
    IF pgaa.schema_lease_held() IS NOT NULL THEN
        RAISE EXCEPTION 'no node has the schema lease before it was granted';
    END IF;
    PERFORM t.term, t.node, t.ended_at FROM pgaa.schema_term AS t WHERE false;
END
$check$
