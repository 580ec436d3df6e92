-- Check of migration 7: raises when its outcome is wrong. Reads only.
DO $check$
BEGIN
    IF pgaa.trusts_table_owners() THEN
        RAISE EXCEPTION 'owners of tables are not trusted before the agent has said so';
    END IF;
    PERFORM FROM pgaa.applied_code(ARRAY['pgaa.local'::pg_catalog.regclass::oid], '{}') AS a
      WHERE pgaa.why_untrusted(a.function) IS NOT NULL;
    IF FOUND THEN
        RAISE EXCEPTION 'our own tables call nothing that needs trust';
    END IF;
END
$check$
