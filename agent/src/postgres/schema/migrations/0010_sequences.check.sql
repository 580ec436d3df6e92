-- Check of migration 10: raises when its outcome is wrong. Reads only.
DO $check$
BEGIN
    IF pgaa.range_width('int8'::regtype) * 128 <> 9007199254740992 THEN
        RAISE EXCEPTION 'the ranges of bigint sequences must end at 2^53';
    END IF;
END
$check$
