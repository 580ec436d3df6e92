-- Check of migration 18: raises when its outcome is wrong. Changes nothing that stays.
DO $check$
BEGIN
    IF EXISTS (SELECT FROM pgaa.changed_owners() AS c
                WHERE NOT EXISTS (SELECT FROM pgaa.schema_owner AS o WHERE o.object = c.object)) THEN
        RAISE EXCEPTION 'all owners must be known everywhere at first';
    END IF;
    PERFORM pgaa.take_owners(pgaa.owners_as_json());
END
$check$
