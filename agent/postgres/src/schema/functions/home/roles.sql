-- A role has one home only, and keeps it.

-- Does `member` inherit the privileges of `role`, or may it SET ROLE to it? Since PostgreSQL 16 a member can have neither right, as is the
-- case for a role's creator.
CREATE OR REPLACE FUNCTION pgaa.can_act_as(member oid, role oid) RETURNS boolean LANGUAGE sql STABLE AS $function$
SELECT pg_catalog.pg_has_role(member, role,
           CASE WHEN pg_catalog.current_setting('server_version_num')::int4 < 160000 THEN 'MEMBER' ELSE 'USAGE, SET' END)
$function$;

-- The names in these values of pgaa.home_roles and pgaa.site_roles, each with its setting.
CREATE OR REPLACE FUNCTION pgaa.listed_roles(home_roles text, site_roles text) RETURNS TABLE (name text, setting text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
WITH listed AS (
    SELECT l.is_of_site, m.place, pg_catalog.replace(m.found[1], '""', '"') AS name
      FROM (VALUES (false, home_roles), (true, site_roles)) AS l(is_of_site, names)
     CROSS JOIN LATERAL pg_catalog.regexp_matches(l.names, '"((?:[^"]|"")*)"', 'g') WITH ORDINALITY AS m(found, place)
)
SELECT l.name, coalesce('writes.site_roles.' || s.name, 'writes.home_roles')
  FROM listed AS l
  LEFT JOIN listed AS s ON l.is_of_site AND s.is_of_site AND s.place = l.place - 1
 WHERE NOT l.is_of_site OR l.place % 2 = 0
$function$;

-- The listed names for which no role exists.
CREATE OR REPLACE FUNCTION pgaa.missing_roles(home_roles text, site_roles text) RETURNS text[]
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT ARRAY(SELECT pg_catalog.format('%I (%s)', l.name, l.setting) FROM pgaa.listed_roles(home_roles, site_roles) AS l
              WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_roles AS r WHERE r.rolname = l.name) ORDER BY 1)
$function$;

-- Each role with the setting that gives it a home.
CREATE OR REPLACE FUNCTION pgaa.role_homes(home_roles text, site_roles text) RETURNS TABLE (role oid, setting text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
WITH RECURSIVE member AS (
    SELECT l.setting, r.oid FROM pgaa.listed_roles(home_roles, site_roles) AS l JOIN pg_catalog.pg_roles AS r ON r.rolname = l.name
     UNION
    SELECT m.setting, a.member FROM member AS m JOIN pg_catalog.pg_auth_members AS a ON a.roleid = m.oid
     -- Since PostgreSQL 16 the creator of a role is a member that can only administer it.
     WHERE NOT a.admin_option OR NOT pg_catalog.to_jsonb(a) @> '{"inherit_option": false, "set_option": false}'
)
SELECT m.oid, m.setting FROM member AS m
$function$;

-- The roles whose memberships give them several homes.
CREATE OR REPLACE FUNCTION pgaa.shared_roles(home_roles text, site_roles text) RETURNS TABLE (role name, settings text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT pg_catalog.pg_get_userbyid(h.role), pg_catalog.string_agg(h.setting, ' and ' ORDER BY h.setting)
  FROM pgaa.role_homes(home_roles, site_roles) AS h GROUP BY h.role HAVING pg_catalog.count(*) > 1 ORDER BY 1
$function$;

-- The list of each role's homes, by its OID.
CREATE OR REPLACE FUNCTION pgaa.current_homes() RETURNS jsonb LANGUAGE sql STABLE AS $function$
SELECT coalesce(pg_catalog.jsonb_object_agg(r.role, r.homes), '{}')
  FROM (SELECT h.role, pg_catalog.jsonb_agg(h.setting ORDER BY h.setting) AS homes
          FROM pgaa.role_homes(pg_catalog.current_setting('pgaa.home_roles', true), pg_catalog.current_setting('pgaa.site_roles', true)) AS h
         GROUP BY h.role) AS r
$function$;

-- The module calls note_homes() before a statement that changes roles or memberships, and check_homes() after it.
CREATE OR REPLACE FUNCTION pgaa.note_homes() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.remember('homes', pgaa.current_homes()::text);
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.check_homes() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT r.rolname AS name, coalesce(b.homes, '[]') AS before, coalesce(a.homes, '[]') AS after
          FROM pg_catalog.jsonb_each(pgaa.remembered('homes')::jsonb) AS b(role, homes)
          FULL JOIN pg_catalog.jsonb_each(pgaa.current_homes()) AS a(role, homes) USING (role)
          JOIN pg_catalog.pg_roles AS r ON r.oid = role::oid
         WHERE a.homes IS DISTINCT FROM b.homes
    LOOP
        IF pg_catalog.jsonb_array_length(one.after) > 1 AND NOT one.before @> one.after THEN
            RAISE EXCEPTION 'a role cannot have several homes: % belongs to % and %', pg_catalog.quote_ident(one.name), one.after ->> 0, one.after ->> 1
                USING ERRCODE = 'invalid_grant_operation',
                      HINT = 'Use one role for each site. To share privileges, grant both a role that has no home.';
        ELSIF one.before <> '[]' AND NOT one.before @> coalesce(nullif(one.after, '[]'), '[null]') THEN
            RAISE EXCEPTION 'the role % would lose its home', pg_catalog.quote_ident(one.name)
                USING ERRCODE = 'invalid_grant_operation',
                      HINT = pg_catalog.format('Drop the role, or first list it: pgaa-agent config set %s+=%s', one.before ->> 0, one.name);
        END IF;
    END LOOP;
END
$function$;
