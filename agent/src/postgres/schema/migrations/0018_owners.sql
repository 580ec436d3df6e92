-- Migration 18: owners travel. Runs once, in a transaction.
--
-- REASSIGN OWNED fires no event trigger. So the other nodes get all owners before they run the next statement about
-- such an object, and before DROP OWNED: that would drop there what has another owner here.

-- What has got another owner since it was created, and the same on the other nodes: `changed_by` is the transaction.
CREATE TABLE pgaa.schema_owner (
    object oid PRIMARY KEY,
    class oid NOT NULL,
    changed_by xid NOT NULL
);

-- What has got another owner since it was created, and by which transaction. The entry of its tableoid in pg_attribute is
-- as old as a table. For functions, types and the like it is that of their schema in pg_depend, or newer. Nothing tells it of
-- schemas: these are noted when they are created. Nor of what belongs to a superuser now.
CREATE FUNCTION pgaa.changed_owners() RETURNS TABLE (object oid, class oid, changed_by xid) LANGUAGE sql STABLE AS $function$
SELECT a.attrelid, o.classid, o.xmin
  FROM pg_catalog.pg_attribute AS a
  JOIN pg_catalog.pg_shdepend AS o
    ON o.classid = 'pg_catalog.pg_class'::regclass AND o.objid = a.attrelid AND o.objsubid = 0 AND o.deptype = 'o'
   AND o.dbid = (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = pg_catalog.current_database())
 WHERE a.attnum = -6 AND a.attrelid >= 16384 AND a.xmin <> o.xmin
 UNION ALL
SELECT o.objid, o.classid, o.xmin
  FROM pg_catalog.pg_shdepend AS o
  JOIN pg_catalog.pg_depend AS d
    ON d.classid = o.classid AND d.objid = o.objid AND d.objsubid = 0 AND d.deptype = 'n'
   AND d.refclassid = 'pg_catalog.pg_namespace'::regclass AND d.refobjid <> 'pgaa'::regnamespace
 WHERE o.deptype = 'o' AND o.objid >= 16384
   -- A list, because the index begins with it.
   AND o.classid IN ('pg_catalog.pg_proc'::regclass, 'pg_catalog.pg_type'::regclass, 'pg_catalog.pg_collation'::regclass,
                     'pg_catalog.pg_operator'::regclass, 'pg_catalog.pg_opclass'::regclass, 'pg_catalog.pg_opfamily'::regclass,
                     'pg_catalog.pg_conversion'::regclass, 'pg_catalog.pg_statistic_ext'::regclass,
                     'pg_catalog.pg_ts_dict'::regclass, 'pg_catalog.pg_ts_config'::regclass)
   AND o.dbid = (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = pg_catalog.current_database())
   AND pg_catalog.age(o.xmin) < pg_catalog.age(d.xmin)
 UNION ALL
SELECT o.objid, o.classid, o.xmin
  FROM pg_catalog.pg_shdepend AS o
 WHERE o.classid = 'pg_catalog.pg_namespace'::regclass AND o.deptype = 'o'
   AND o.dbid = (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = pg_catalog.current_database())
$function$;

-- Notes that all nodes have the owners that these objects have here; NULL: that all have.
CREATE FUNCTION pgaa.note_owners(objects oid[]) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    DELETE FROM pgaa.schema_owner AS o WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_shdepend AS d
                                                          WHERE d.classid = o.class AND d.objid = o.object AND d.deptype = 'o');
    INSERT INTO pgaa.schema_owner AS o (object, class, changed_by)
    SELECT c.object, c.class, c.changed_by FROM pgaa.changed_owners() AS c
     WHERE objects IS NULL OR c.object = ANY (objects)
        ON CONFLICT ON CONSTRAINT schema_owner_pkey DO UPDATE SET changed_by = excluded.changed_by
     WHERE o.changed_by <> excluded.changed_by;
END
$function$;

-- What there was before needs no telling.
SELECT pgaa.note_owners(NULL)
