-- The tables whose rows an extension has registered for pg_dump replicate. Each node runs an extension's script itself.

CREATE OR REPLACE FUNCTION pgaa.configuration_tables() RETURNS oid[] LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN ARRAY(SELECT c.oid FROM pg_catalog.pg_extension AS e
                   JOIN pg_catalog.pg_class AS c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r'
                  WHERE e.extname <> 'pglogical');
END
$function$;

-- Does a table belong to an extension, and stay on its node?
CREATE OR REPLACE FUNCTION pgaa.is_kept_by_extension(relation oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN CASE WHEN EXISTS (SELECT FROM pg_catalog.pg_depend AS e
                              WHERE e.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND e.objid = relation AND e.deptype = 'e')
                THEN relation <> ALL (pgaa.configuration_tables()) ELSE false END;
END
$function$;

-- Before ALTER EXTENSION ... UPDATE, so that the rows which its script writes are not sent.
CREATE OR REPLACE FUNCTION pgaa.pause_configuration_tables() RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pglogical.replication_set_remove_table(pgaa.set_of(t.oid), t.oid), pgaa.protect_tables(ARRAY[t.oid])
       FROM pg_catalog.unnest(pgaa.configuration_tables()) AS t(oid) WHERE pgaa.set_of(t.oid) IS NOT NULL;
END
$function$;

-- After a script, on every node. Its new sequences get ranges only now, so it has written the same keys everywhere.
CREATE OR REPLACE FUNCTION pgaa.follow_extensions(tag text, author int4) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pgaa.follow_change(tag, pgaa.configuration_tables(), ARRAY(
        SELECT a.attrelid FROM pg_catalog.pg_extension AS e
          JOIN pg_catalog.pg_depend AS d ON d.refclassid = 'pg_catalog.pg_extension'::pg_catalog.regclass AND d.refobjid = e.oid
           AND d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.deptype = 'e'
          LEFT JOIN pg_catalog.pg_depend AS identity
                 ON (identity.classid, identity.refclassid, identity.refobjid, identity.deptype) = (d.classid, d.classid, d.objid, 'i')
          JOIN pg_catalog.pg_sequence AS s ON s.seqrelid IN (d.objid, identity.objid)
          JOIN pg_catalog.pg_attribute AS a ON a.attrelid = s.seqrelid AND a.attnum = 1
         WHERE e.extconfig && pgaa.configuration_tables() AND pg_catalog.age(a.xmin) <= 0), author);
END
$function$;
