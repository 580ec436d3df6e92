-- The index that identifies the rows of a table; NULL if it has none.
CREATE OR REPLACE FUNCTION pgaa.key_index(relation oid) RETURNS oid LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT x.indexrelid FROM pg_catalog.pg_index AS x WHERE x.indrelid = relation AND x.indisprimary);
END
$function$;
