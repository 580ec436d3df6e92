-- Check of migration 17: raises when its outcome is wrong. Reads only.
DO $check$
BEGIN
    IF pgaa.fills_defaults() THEN
        RAISE EXCEPTION 'this session adds no columns to arriving rows';
    END IF;
END
$check$
