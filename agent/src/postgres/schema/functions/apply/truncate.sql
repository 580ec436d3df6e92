-- The trigger of pgaa.stream_truncate: empties the tables that one TRUNCATE of another node has emptied
-- (agent/module/src/sender/truncate.rs).
CREATE OR REPLACE FUNCTION pgaa.receive_truncate() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    emptied regclass[] := ARRAY(SELECT r.oid FROM pg_catalog.unnest(NEW.tables) AS t(name), pg_catalog.to_regclass(t.name) AS r(oid)
                                 WHERE pgaa.set_of(r.oid) IS NOT NULL);
    cascades boolean;
BEGIN
    IF emptied = '{}' THEN
        RETURN NULL;
    END IF;
    -- The author has also emptied the partitioned and the local tables that refer to them. A replicated one that is left is
    -- newer than its statement, and makes this one fail.
    WITH RECURSIVE referring(oid) AS (
        SELECT pg_catalog.unnest(emptied)::oid
         UNION
        SELECT k.conrelid FROM referring AS r JOIN pg_catalog.pg_constraint AS k ON k.confrelid = r.oid AND k.contype = 'f'
    )
    SELECT pg_catalog.count(pgaa.set_of(r.oid)) = pg_catalog.cardinality(emptied) INTO cascades FROM referring AS r;
    EXECUTE pg_catalog.format('TRUNCATE ONLY %s %s', pg_catalog.array_to_string(emptied, ', ONLY '),
                              CASE WHEN cascades THEN 'CASCADE' END);
    RETURN NULL;
END
$function$;
