-- Check of migration 20: raises when its outcome is wrong. Reads only.
DO $check$
BEGIN
    IF pgaa.share_value('pgaa.schema_change_number', 1, true) THEN
        RAISE EXCEPTION 'a sequence without ranges must be left to PostgreSQL';
    END IF;
END
$check$
