-- Check of migration 21: raises when its outcome is wrong. Reads only.
DO $check$
BEGIN
    -- No other server is known yet.
    PERFORM pgaa.refuse_on_newer_server();
END
$check$
