-- Changes of large objects, which travel through pgaa.large_object_change: see docs/design/large-objects.md.

-- Has the author of the transaction that is being applied missed this commit? The module replaces it in apply workers.
CREATE OR REPLACE FUNCTION pgaa.is_unseen(committed_at timestamptz, origin oid) RETURNS boolean
    LANGUAGE plpgsql STRICT AS 'BEGIN RETURN false; END';

-- The owner, the privileges and the comment, with the names of roles.
CREATE OR REPLACE FUNCTION pgaa.describe_large_object(wanted oid) RETURNS text[] LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT ARRAY[pg_catalog.pg_get_userbyid(m.lomowner)::text, m.lomacl::text, d.description]
              FROM pg_catalog.pg_largeobject_metadata AS m
              LEFT JOIN pg_catalog.pg_description AS d
                     ON d.objoid = m.oid AND d.classoid = 'pg_catalog.pg_largeobject'::pg_catalog.regclass
             WHERE m.oid = wanted);
END
$function$;

-- The module calls it for each change by an application, and sends writes and truncations itself if this returns true.
CREATE OR REPLACE FUNCTION pgaa.note_large_object(changed oid, action "char") RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF EXISTS (SELECT FROM pgaa.unsent_large_object AS u WHERE u.object = changed) THEN
        IF action = 'u' THEN
            DELETE FROM pgaa.unsent_large_object AS u WHERE u.object = changed;
        END IF;
        RETURN false;
    ELSIF action IN ('c', 'd') THEN
        PERFORM pgaa.publish_changed_roles();
        INSERT INTO pgaa.large_object_change (object, action, description)
        SELECT changed, action, d FROM pgaa.describe_large_object(changed) AS d WHERE d IS NOT NULL;
    ELSIF action = 'u' THEN
        INSERT INTO pgaa.large_object_change (object, action) VALUES (changed, action);
    END IF;
    RETURN true;
END
$function$;

-- For operators: gives all nodes these objects as they are here, and unlinks those that this node lacks. Without an argument it
-- sends those that an earlier release has created. Returns their number. Writers of large objects wait meanwhile.
CREATE OR REPLACE FUNCTION pgaa.send_large_objects(objects oid[] DEFAULT NULL) RETURNS int8
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one oid;
BEGIN
    LOCK TABLE pg_catalog.pg_largeobject IN SHARE MODE;
    PERFORM pgaa.publish_changed_roles();
    objects := coalesce(objects, ARRAY(SELECT u.object FROM pgaa.unsent_large_object AS u
                                         JOIN pg_catalog.pg_largeobject_metadata AS m ON m.oid = u.object));
    FOREACH one IN ARRAY objects LOOP
        DELETE FROM pgaa.unsent_large_object AS u WHERE u.object = one;
        INSERT INTO pgaa.large_object_change (object, action, description)
        SELECT one, CASE WHEN d IS NULL THEN 'u' ELSE 'r' END, d FROM pgaa.describe_large_object(one) AS d;
        INSERT INTO pgaa.large_object_change (object, action, place, data)
        SELECT one, 'w', p.pageno * pgaa.large_object_page_bytes(), p.data FROM pg_catalog.pg_largeobject AS p WHERE p.loid = one;
    END LOOP;
    RETURN pg_catalog.cardinality(objects);
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.large_object_page_bytes() RETURNS int8 LANGUAGE sql IMMUTABLE AS $function$
SELECT pg_catalog.current_setting('block_size')::int8 / 4
$function$;

-- Creates the object if it is missing. It writes the catalogs itself, because GRANT can't name a grantor. Returns whether all
-- roles exist here.
CREATE OR REPLACE FUNCTION pgaa.restore_large_object(restored oid, description text[]) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    class oid := 'pg_catalog.pg_largeobject'::pg_catalog.regclass;
    database oid := (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = pg_catalog.current_database());
    named oid := pg_catalog.to_regrole(pg_catalog.quote_ident(description[1]));
    owner oid := coalesce(named, pg_catalog.to_regrole(pg_catalog.quote_ident(current_user)));
    privileges pg_catalog.aclitem[];
BEGIN
    BEGIN
        privileges := description[2];
    EXCEPTION WHEN undefined_object THEN
        named := NULL;
    END;
    UPDATE pg_catalog.pg_largeobject_metadata AS m SET lomowner = owner, lomacl = privileges WHERE m.oid = restored;
    IF FOUND THEN
        DELETE FROM pg_catalog.pg_shdepend AS d WHERE (d.dbid, d.classid, d.objid) = (database, class, restored);
        DELETE FROM pg_catalog.pg_description AS d WHERE (d.objoid, d.classoid) = (restored, class);
    ELSE
        INSERT INTO pg_catalog.pg_largeobject_metadata (oid, lomowner, lomacl) VALUES (restored, owner, privileges);
    END IF;
    INSERT INTO pg_catalog.pg_shdepend (dbid, classid, objid, objsubid, refclassid, refobjid, deptype)
    SELECT database, class, restored, 0, 'pg_catalog.pg_authid'::pg_catalog.regclass, r.role, CASE WHEN r.role = owner THEN 'o' ELSE 'a' END
      FROM (SELECT owner UNION SELECT pg_catalog.unnest(ARRAY[a.grantor, a.grantee]) FROM pg_catalog.aclexplode(privileges) AS a) AS r(role)
     -- PostgreSQL records nothing for its own roles.
     WHERE r.role >= 16384;
    INSERT INTO pg_catalog.pg_description (objoid, classoid, objsubid, description)
    SELECT restored, class, 0, restore_large_object.description[3] WHERE restore_large_object.description[3] IS NOT NULL;
    RETURN named IS NOT NULL;
END
$function$;

-- Applies a change. If the nodes may differ afterwards, the agent compares their large objects.
CREATE OR REPLACE FUNCTION pgaa.receive_large_object() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    version xid := (SELECT m.xmin FROM pg_catalog.pg_largeobject_metadata AS m WHERE m.oid = NEW.object);
    may_differ boolean;
    descriptor int4;
BEGIN
    IF EXISTS (SELECT FROM pgaa.unsent_large_object AS u WHERE u.object = NEW.object) OR version IS NULL AND NEW.action IN ('d', 'w', 't') THEN
        may_differ := true;
    ELSIF NEW.action = 'u' THEN
        PERFORM pg_catalog.lo_unlink(NEW.object) WHERE version IS NOT NULL;
    ELSIF NEW.action IN ('c', 'r', 'd') THEN
        may_differ := NEW.action = 'c' AND version IS NOT NULL
                      OR (SELECT pgaa.is_unseen(o.timestamp, o.roident) FROM pg_catalog.pg_xact_commit_timestamp_origin(version) AS o);
        DELETE FROM pg_catalog.pg_largeobject AS p WHERE p.loid = NEW.object AND NEW.action = 'r';
        may_differ := NOT pgaa.restore_large_object(NEW.object, NEW.description) OR may_differ;
    ELSE
        may_differ := EXISTS (
            SELECT FROM pg_catalog.pg_largeobject AS p, pg_catalog.pg_xact_commit_timestamp_origin(p.xmin) AS o
             WHERE p.loid = NEW.object AND pgaa.is_unseen(o.timestamp, o.roident)
               AND p.pageno BETWEEN NEW.place / pgaa.large_object_page_bytes()
                                AND coalesce((NEW.place + pg_catalog.length(NEW.data) - 1) / pgaa.large_object_page_bytes(), 2147483647));
        IF NEW.action = 'w' THEN
            PERFORM pg_catalog.lo_put(NEW.object, NEW.place, NEW.data);
        ELSE
            -- INV_WRITE
            descriptor := pg_catalog.lo_open(NEW.object, 131072);
            PERFORM pg_catalog.lo_truncate64(descriptor, NEW.place), pg_catalog.lo_close(descriptor);
        END IF;
    END IF;
    IF may_differ AND NOT EXISTS (SELECT FROM pgaa.unverified_table AS u
                                   WHERE u.relation = 'pg_catalog.pg_largeobject'::regclass AND pg_catalog.age(u.xmin) <= 0) THEN
        PERFORM pgaa.mark_unverified('pg_catalog.pg_largeobject'::regclass, 'unsent');
    END IF;
    RETURN NULL;
END
$function$;
