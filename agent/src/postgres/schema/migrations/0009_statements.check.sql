-- Check of migration 9: raises when its outcome is wrong. Reads only.
DO $check$
DECLARE
    found text[] := pgaa.statements('SELECT '';'' /* ; /* ; */ ; */; SELECT $a$ ; $a$ -- ;', false);
BEGIN
    IF found <> ARRAY['SELECT '';'' /* ; /* ; */ ; */', ' SELECT $a$ ; $a$ -- ;'] THEN
        RAISE EXCEPTION 'pgaa.statements() must find two statements, not %', found;
    END IF;
END
$check$
