-- Check of migration 2: raises when its outcome is wrong. Reads only.
DO $check$
BEGIN
    PERFORM pgaa.refuse_while_joining('CREATE TABLE', false);
EXCEPTION WHEN object_in_use THEN
    RAISE EXCEPTION 'no node joins before there is a mesh';
END
$check$
