-- A role as a list of items, here and in the mesh. docs/design/roles.md

-- Has this node begun to take part?
CREATE OR REPLACE FUNCTION pgaa.roles_travel() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pgaa.role_here AS h WHERE h.name = '');
END
$function$;

-- Locks and returns a role's base. Call it before reading the catalogs: against an older base, a change that has arrived
-- meanwhile would look like a local one. Writers replace the row, so a wait ends without it.
CREATE OR REPLACE FUNCTION pgaa.lock_role_base(wanted text) RETURNS pgaa.role_here LANGUAGE plpgsql AS $function$
DECLARE
    base pgaa.role_here;
BEGIN
    LOOP
        SELECT h.* INTO base FROM pgaa.role_here AS h WHERE h.name = wanted FOR UPDATE;
        IF FOUND OR NOT EXISTS (SELECT FROM pgaa.role_here AS h WHERE h.name = wanted) THEN
            RETURN base;
        END IF;
    END LOOP;
END
$function$;

-- NULL for the bootstrap superuser, and before PostgreSQL 16, where it doesn't matter who has granted a membership.
CREATE OR REPLACE FUNCTION pgaa.grantor_name(grantor oid) RETURNS text LANGUAGE sql STABLE AS $function$
SELECT CASE WHEN grantor <> 10 AND pg_catalog.current_setting('server_version_num')::int4 >= 160000
            THEN pg_catalog.pg_get_userbyid(grantor)::text END
$function$;

-- The comments on roles. The database's comment is returned with the role 0.
CREATE OR REPLACE FUNCTION pgaa.role_comments() RETURNS TABLE (role oid, comment text) LANGUAGE sql STABLE AS $function$
SELECT CASE WHEN c.classoid = 'pg_catalog.pg_authid'::regclass THEN c.objoid ELSE 0 END, c.description
  FROM pg_catalog.pg_shdescription AS c
 WHERE c.classoid = 'pg_catalog.pg_authid'::regclass
    OR c.classoid = 'pg_catalog.pg_database'::regclass
       AND c.objoid = (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = pg_catalog.current_database())
$function$;

-- The bootstrap superuser and the agent's superusers. Only their passwords are replicated, so that no change can lock an agent out.
CREATE OR REPLACE FUNCTION pgaa.is_own_superuser(wanted oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN wanted = 10 OR EXISTS (
        SELECT FROM pg_catalog.pg_authid AS a JOIN pgaa.role_kept AS k ON k.name = a.rolname::text COLLATE "C"
         WHERE a.oid = wanted AND a.rolsuper);
END
$function$;

-- The roles that travel, each with a fingerprint: a new version of a row has another place (ctid). The
-- groups of a role belong to it, because they may be renamed.
CREATE OR REPLACE FUNCTION pgaa.role_prints() RETURNS TABLE (name text, role oid, print text)
    LANGUAGE sql STABLE AS $function$
SELECT r.name, r.oid, pg_catalog.concat_ws(' ', r.print, m.print, s.print, d.print, c.print)
  FROM (SELECT a.rolname::text COLLATE "C" AS name, a.oid,
               pg_catalog.hashtidextended(a.ctid, a.xmin::text::int8) AS print
          FROM pg_catalog.pg_authid AS a
         WHERE a.oid >= 16384 AND NOT EXISTS (SELECT FROM pgaa.role_kept AS k WHERE k.name = a.rolname::text COLLATE "C")
            OR a.rolsuper AND pgaa.is_own_superuser(a.oid)
         UNION ALL
        SELECT '' COLLATE "C", 0::oid, 0::int8) AS r
  LEFT JOIN (SELECT m.member,
                    pg_catalog.sum(pg_catalog.hashtidextended(m.ctid, m.xmin::text::int8)
                        + pg_catalog.hashtidextended(g.ctid, g.xmin::text::int8)::numeric
                        + coalesce(pg_catalog.hashtextextended(pgaa.grantor_name(m.grantor), 0), 0)) AS print
               FROM pg_catalog.pg_auth_members AS m
               JOIN pg_catalog.pg_authid AS g ON g.oid = m.roleid
              GROUP BY m.member) AS m ON m.member = r.oid
  LEFT JOIN (SELECT s.setrole,
                    pg_catalog.sum(pg_catalog.hashtidextended(s.ctid, s.xmin::text::int8)) AS print
               FROM pg_catalog.pg_db_role_setting AS s
              GROUP BY s.setrole) AS s ON s.setrole = r.oid
  LEFT JOIN (SELECT pg_catalog.hashtextextended(pg_catalog.concat(pg_catalog.pg_get_userbyid(d.datdba), d.datacl, nullif(d.datconnlimit, -1)), 0) AS print
               FROM pg_catalog.pg_database AS d
              WHERE d.datname = pg_catalog.current_database()) AS d ON true
  LEFT JOIN (SELECT c.role, pg_catalog.hashtextextended(c.comment, 0) AS print FROM pgaa.role_comments() AS c) AS c ON c.role = r.oid
$function$;

-- All of them as one text. Every schema change asks whether a role has changed, and this takes less time.
CREATE OR REPLACE FUNCTION pgaa.print_of_roles() RETURNS text LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN pg_catalog.concat_ws(' ',
        (SELECT pg_catalog.sum(pg_catalog.hashtidextended(a.ctid, a.xmin::text::int8)) FROM pg_catalog.pg_authid AS a),
        (SELECT pg_catalog.sum(pg_catalog.hashtidextended(m.ctid, m.xmin::text::int8)) FROM pg_catalog.pg_auth_members AS m),
        (SELECT pg_catalog.sum(pg_catalog.hashtidextended(s.ctid, s.xmin::text::int8))
           FROM pg_catalog.pg_db_role_setting AS s),
        (SELECT pg_catalog.hashtextextended(pg_catalog.concat(pg_catalog.pg_get_userbyid(d.datdba), d.datacl), 0)
           FROM pg_catalog.pg_database AS d WHERE d.datname = pg_catalog.current_database()));
END
$function$;

-- What the catalogs say of a role: its items with their values. Only what differs from CREATE ROLE's
-- defaults is an item, so that all versions of PostgreSQL say the same. PL/pgSQL keeps the plan.
CREATE OR REPLACE FUNCTION pgaa.role_items(wanted oid) RETURNS jsonb
    LANGUAGE plpgsql STABLE SET timezone = 'UTC' AS $function$
BEGIN
RETURN (SELECT coalesce(pg_catalog.jsonb_object_agg(i.item, i.value), '{}')
  FROM (
    SELECT v.item, v.value
      FROM pg_catalog.pg_authid AS r
     CROSS JOIN LATERAL (VALUES
           ('role', pg_catalog.to_jsonb(true)),
           ('superuser', pg_catalog.to_jsonb(nullif(r.rolsuper, false))),
           ('createdb', pg_catalog.to_jsonb(nullif(r.rolcreatedb, false))),
           ('createrole', pg_catalog.to_jsonb(nullif(r.rolcreaterole, false))),
           ('login', pg_catalog.to_jsonb(nullif(r.rolcanlogin, false))),
           ('replication', pg_catalog.to_jsonb(nullif(r.rolreplication, false))),
           ('bypassrls', pg_catalog.to_jsonb(nullif(r.rolbypassrls, false))),
           ('noinherit', pg_catalog.to_jsonb(nullif(NOT r.rolinherit, false))),
           ('connection limit', pg_catalog.to_jsonb(nullif(r.rolconnlimit, -1))),
           ('valid until', pg_catalog.to_jsonb(nullif(r.rolvaliduntil, 'infinity'))),
           ('password', pg_catalog.to_jsonb(r.rolpassword))) AS v(item, value)
     WHERE r.oid = wanted AND v.value IS NOT NULL
     UNION ALL
    -- True: with ADMIN OPTION. A text has the other options that PostgreSQL 16 and later have, where they are not the usual
    -- ones.
    SELECT 'member of: ' || g.rolname,
           CASE WHEN pg_catalog.bool_or(o.inherits) <> r.rolinherit OR NOT pg_catalog.bool_or(o.sets)
                THEN pg_catalog.to_jsonb(pg_catalog.format('ADMIN %s, INHERIT %s, SET %s', pg_catalog.bool_or(m.admin_option)::text,
                         pg_catalog.bool_or(o.inherits)::text, pg_catalog.bool_or(o.sets)::text))
                ELSE pg_catalog.to_jsonb(pg_catalog.bool_or(m.admin_option)) END
      FROM pg_catalog.pg_auth_members AS m
      JOIN pg_catalog.pg_authid AS g ON g.oid = m.roleid
      JOIN pg_catalog.pg_authid AS r ON r.oid = m.member
     CROSS JOIN LATERAL pg_catalog.to_jsonb(m) AS e(entry)
     CROSS JOIN LATERAL (
           SELECT coalesce((e.entry->>'inherit_option')::boolean, r.rolinherit), coalesce((e.entry->>'set_option')::boolean, true)
           ) AS o(inherits, sets)
     WHERE m.member = wanted
     GROUP BY g.rolname, r.rolinherit
     UNION ALL
    -- Only a grantor can revoke its grant. '' is the bootstrap superuser. An agent that doesn't know this item runs
    -- ALTER ROLE ... WITH for it, which changes nothing.
    SELECT 'with: grantors of ' || pg_catalog.pg_get_userbyid(m.roleid),
           pg_catalog.jsonb_agg(coalesce(g.name, '') ORDER BY g.name COLLATE "C")
      FROM pg_catalog.pg_auth_members AS m
     CROSS JOIN LATERAL pgaa.grantor_name(m.grantor) AS g(name)
     WHERE m.member = wanted
     GROUP BY m.roleid HAVING pg_catalog.count(g.name) > 0
     UNION ALL
    -- A library that another server lacks would keep everybody out of it.
    SELECT CASE WHEN s.setdatabase = 0 THEN 'set: ' ELSE 'set in database: ' END || n.name,
           pg_catalog.to_jsonb(pg_catalog.substr(c.setting, pg_catalog.length(n.name) + 2))
      FROM pg_catalog.pg_db_role_setting AS s
     CROSS JOIN LATERAL pg_catalog.unnest(s.setconfig) AS c(setting)
     CROSS JOIN LATERAL pg_catalog.split_part(c.setting, '=', 1) AS n(name)
     WHERE s.setrole = wanted
       AND s.setdatabase IN (0, (SELECT d.oid FROM pg_catalog.pg_database AS d
                                  WHERE d.datname = pg_catalog.current_database()))
       AND n.name NOT IN ('local_preload_libraries', 'session_preload_libraries')
     UNION ALL
    -- True: with GRANT OPTION. The owner of the database has all.
    SELECT 'on database: ' || pg_catalog.lower(a.privilege_type), pg_catalog.to_jsonb(pg_catalog.bool_or(a.is_grantable))
      FROM pg_catalog.pg_database AS d
     CROSS JOIN LATERAL pg_catalog.aclexplode(d.datacl) AS a
     WHERE d.datname = pg_catalog.current_database() AND a.grantee = wanted AND a.grantee <> d.datdba
       AND NOT (a.grantee = 0 AND a.privilege_type IN ('CONNECT', 'TEMPORARY'))
     GROUP BY a.privilege_type
     UNION ALL
    SELECT 'owner', pg_catalog.to_jsonb(pg_catalog.pg_get_userbyid(d.datdba))
      FROM pg_catalog.pg_database AS d
     WHERE wanted = 0 AND d.datname = pg_catalog.current_database()
     UNION ALL
    SELECT 'connection limit', pg_catalog.to_jsonb(d.datconnlimit)
      FROM pg_catalog.pg_database AS d
     WHERE wanted = 0 AND d.datname = pg_catalog.current_database() AND d.datconnlimit >= 0
     UNION ALL
    SELECT 'comment', pg_catalog.to_jsonb(c.comment) FROM pgaa.role_comments() AS c WHERE c.role = wanted
     UNION ALL
    -- Everybody has these two, until they are revoked.
    SELECT 'not on database: ' || pg_catalog.lower(p.privilege), pg_catalog.to_jsonb(true)
      FROM pg_catalog.pg_database AS d
     CROSS JOIN (VALUES ('CONNECT'), ('TEMPORARY')) AS p(privilege)
     WHERE wanted = 0 AND d.datname = pg_catalog.current_database() AND d.datacl IS NOT NULL
       AND NOT EXISTS (SELECT FROM pg_catalog.aclexplode(d.datacl) AS a
                        WHERE a.grantee = 0 AND a.privilege_type = p.privilege)
       ) AS i(item, value)
 WHERE i.item IN ('password', 'valid until') OR (SELECT pgaa.is_own_superuser(wanted) IS NOT TRUE));
END
$function$;

-- What the mesh says of a role. What is older than the role is of another one with its name.
CREATE OR REPLACE FUNCTION pgaa.role_in_mesh(wanted text) RETURNS TABLE (item text, value jsonb, at int8)
    LANGUAGE sql STABLE AS $function$
WITH word AS MATERIALIZED (
    SELECT i.item, i.word->'is' AS value, (i.word->>'at')::int8 AS at, r.node
      FROM pgaa.role AS r
     CROSS JOIN LATERAL pg_catalog.jsonb_each(r.items) AS i(item, word)
     WHERE r.name = wanted COLLATE "C"
)
SELECT DISTINCT ON (w.item) w.item, w.value, w.at
  FROM word AS w
 WHERE w.at >= coalesce((SELECT pg_catalog.max(b.at) FROM word AS b WHERE b.item = 'role'), 0)
 ORDER BY w.item, w.at DESC, w.node DESC
$function$;
