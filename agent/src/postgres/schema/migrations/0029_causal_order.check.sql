-- Check of the migration causal_order: raises when its outcome is wrong. Reads only.
DO $check$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_trigger AS t WHERE t.tgrelid = 'pgaa.stream_mark'::regclass AND t.tgenabled = 'R') THEN
        RAISE EXCEPTION 'the trigger of pgaa.stream_mark must fire in apply workers';
    END IF;
END
$check$
