-- Check of migration 13: raises when its outcome is wrong. Changes nothing.
DO $check$
DECLARE
    statement text;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_trigger AS t
                    WHERE t.tgrelid = 'pgaa.role'::regclass
                      AND t.tgname = 'role_arrives' AND t.tgenabled = 'R') THEN
        RAISE EXCEPTION 'the trigger role_arrives of pgaa.role must be ENABLE REPLICA';
    END IF;
    statement := pgaa.role_statement('a"b', 'set: search_path', pg_catalog.to_jsonb('"$user", "c""d", e'::text));
    IF statement <> 'ALTER ROLE "a""b" SET search_path TO ''$user'', ''c"d'', ''e''' THEN
        RAISE EXCEPTION 'a search path must stay a list: %', statement;
    END IF;
    IF pgaa.roles_travel() THEN
        RAISE EXCEPTION 'a new node must not take part yet';
    END IF;
END
$check$
