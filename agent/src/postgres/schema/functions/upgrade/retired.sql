-- Drops the functions of earlier releases that the server module has replaced, with the triggers that call them.
DO $retired$
DECLARE
    names CONSTANT name[] := '{changed_rows, note_keyless, write_expressions
        }';
    retired oid[] := ARRAY(SELECT f.oid FROM pg_catalog.pg_proc AS f
                            WHERE f.pronamespace = 'pgaa'::regnamespace AND f.proname = ANY (names));
    member record;
BEGIN
    FOR member IN
        SELECT o.type, o.identity
          FROM pg_catalog.pg_depend AS d
         CROSS JOIN LATERAL pg_catalog.pg_identify_object(d.classid, d.objid, 0) AS o
         WHERE d.deptype = 'e'
           AND (d.classid = 'pg_catalog.pg_proc'::regclass AND d.objid = ANY (retired)
                OR d.classid = 'pg_catalog.pg_event_trigger'::regclass
                   AND d.objid IN (SELECT t.oid FROM pg_catalog.pg_event_trigger AS t WHERE t.evtfoid = ANY (retired)))
    LOOP
        EXECUTE pg_catalog.format('ALTER EXTENSION pglogical DROP %s %s', member.type, member.identity);
    END LOOP;
    IF retired <> '{}' THEN
        EXECUTE pg_catalog.format('DROP FUNCTION %s CASCADE', pg_catalog.array_to_string(retired::regprocedure[], ', '));
    END IF;
END
$retired$;
