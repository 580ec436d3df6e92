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
    IF FOUND THEN
        RAISE EXCEPTION USING
            ERRCODE = 'feature_not_supported',
            MESSAGE = pg_catalog.format('the constraint %s of %s is deferrable, and rows of such a table '
                'can''t be replicated', deferred.index, deferred.relation),
            HINT = 'Leave out DEFERRABLE for primary keys, UNIQUE and EXCLUDE constraints. Foreign keys may '
                'be deferrable.';
    END IF;
END
$function$;
