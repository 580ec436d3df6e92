-- Check of migration 19: raises when its outcome is wrong. Reads only.
DO $check$
BEGIN
    IF pgaa.order_of(NULL) <> 'next' THEN
        RAISE EXCEPTION 'a change that follows no other one must be the next';
    END IF;
END
$check$
