-- Check of migration 46: raises when its outcome is wrong. Reads only.
DO $check$
BEGIN
    IF EXISTS (SELECT FROM pgaa.local AS l WHERE l.awaits_upgrade OR NOT l.sends_whole_database) THEN
        RAISE EXCEPTION 'this node must not wait for other members to be upgraded';
    END IF;
END
$check$
