-- Check of migration 5: raises when its outcome is wrong. Changes nothing.
DO $check$
BEGIN
    PERFORM pgaa.drop_memberships('DROP TABLE');
END
$check$
