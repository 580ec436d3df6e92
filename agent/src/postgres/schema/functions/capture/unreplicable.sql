-- What pglogical can't apply on the other nodes is refused here.
CREATE OR REPLACE FUNCTION pgaa.refuse_unreplicable(objects oid[]) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    deferred record;
BEGIN
    SELECT x.indexrelid::pg_catalog.regclass AS index, x.indrelid::pg_catalog.regclass AS relation
      INTO deferred
      FROM pg_catalog.pg_index AS x
      JOIN pg_catalog.pg_class AS c ON c.oid = x.indrelid AND c.relpersistence = 'p'
     WHERE x.indrelid = ANY (objects) AND NOT x.indimmediate
       AND pg_catalog.age(x.xmin) <= 0
     LIMIT 1;
    IF FOUND AND pgaa.nodes_without_module() IS NOT NULL THEN
        RAISE EXCEPTION 'the constraint % of % is deferrable, and needs the current server module on %',
                        deferred.index, deferred.relation, pgaa.nodes_without_module()
            USING ERRCODE = 'feature_not_supported', HINT = 'Upgrade pgaa-agent there, and run pgaa-agent node restart.';
    END IF;
END
$function$;
