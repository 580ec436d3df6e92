-- The statements that set one item of a role.

-- The statements that revoke what a role has on the database, or its GRANT OPTION: each grantor's, because PostgreSQL
-- revokes only what the one has granted who asks.
CREATE OR REPLACE FUNCTION pgaa.revoke_on_database(role text, privilege text, option text) RETURNS text
    LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT pg_catalog.concat(
                       pg_catalog.string_agg(pg_catalog.format('SET LOCAL ROLE %I; REVOKE %s %s ON DATABASE %I FROM %s; ',
                           pg_catalog.pg_get_userbyid(a.grantor), option, privilege, d.datname,
                           CASE role WHEN '' THEN 'PUBLIC' ELSE pg_catalog.quote_ident(role) END), ''),
                       pg_catalog.format('SET LOCAL ROLE %I', current_user))
              FROM pg_catalog.pg_database AS d
             CROSS JOIN LATERAL pg_catalog.aclexplode(d.datacl) AS a
             WHERE d.datname = pg_catalog.current_database() AND a.privilege_type = privilege
               AND a.grantee = coalesce((SELECT r.oid FROM pg_catalog.pg_authid AS r WHERE r.rolname = role), 0));
END
$function$;

-- The grants of one membership.
CREATE OR REPLACE FUNCTION pgaa.grants_of(granted text, holder text) RETURNS SETOF pg_catalog.pg_auth_members
    LANGUAGE sql STABLE AS $function$
SELECT m.* FROM pg_catalog.pg_auth_members AS m
  JOIN pg_catalog.pg_authid AS g ON g.oid = m.roleid AND g.rolname = granted
  JOIN pg_catalog.pg_authid AS r ON r.oid = m.member AND r.rolname = holder
$function$;

-- The statements that give an existing membership these grantors (see role_items), and keep its options.
CREATE OR REPLACE FUNCTION pgaa.change_grantors(granted text, holder text, grantors jsonb) RETURNS text
    LANGUAGE plpgsql STABLE AS $function$
DECLARE
    wanted text[] := ARRAY(SELECT coalesce(nullif(g.name, ''), pg_catalog.pg_get_userbyid(10)::text)
                             FROM pg_catalog.jsonb_array_elements_text(coalesce(grantors, '[""]')) AS g(name));
BEGIN
    IF pg_catalog.current_setting('server_version_num')::int4 < 160000 THEN
        RETURN '';
    END IF;
    RETURN pg_catalog.concat_ws('; ',
        (SELECT pg_catalog.string_agg(pg_catalog.format('GRANT %I TO %I WITH %s GRANTED BY %I',
                    granted, holder, o.options, w.name), '; ')
           FROM pg_catalog.unnest(wanted) AS w(name),
                (SELECT pg_catalog.format('ADMIN %s, INHERIT %s, SET %s', pg_catalog.bool_or(m.admin_option)::text,
                            pg_catalog.bool_or(m.inherit_option)::text, pg_catalog.bool_or(m.set_option)::text)
                   FROM pgaa.grants_of(granted, holder) AS m HAVING pg_catalog.count(*) > 0) AS o(options)),
        (SELECT pg_catalog.string_agg(pg_catalog.format('REVOKE %I FROM %I GRANTED BY %I', granted, holder, g.name), '; ')
           FROM pgaa.grants_of(granted, holder) AS m
          CROSS JOIN LATERAL pg_catalog.pg_get_userbyid(m.grantor) AS g(name)
          WHERE g.name::text <> ALL (wanted)));
END
$function$;

-- The statements that give a membership its options (see role_items), or take it away. PostgreSQL 16 and later have one of
-- each grantor.
CREATE OR REPLACE FUNCTION pgaa.change_membership(granted text, holder text, options jsonb) RETURNS text
    LANGUAGE plpgsql STABLE AS $function$
DECLARE
    word text := options #>> '{}';
    admin boolean := word ~ '^(true|ADMIN true)';
    inherits boolean := CASE WHEN word ~ 'INHERIT' THEN word ~ 'INHERIT true'
                             ELSE (SELECT r.rolinherit FROM pg_catalog.pg_authid AS r WHERE r.rolname = holder) END;
    sets boolean := word !~ 'SET false';
BEGIN
    IF pg_catalog.current_setting('server_version_num')::int4 < 160000 THEN
        RETURN pg_catalog.format(CASE WHEN options IS NULL THEN 'REVOKE %1$I FROM %2$I'
                                      WHEN admin THEN 'GRANT %1$I TO %2$I WITH ADMIN OPTION'
                                      ELSE 'GRANT %1$I TO %2$I; REVOKE ADMIN OPTION FOR %1$I FROM %2$I' END, granted, holder);
    END IF;
    RETURN pg_catalog.concat_ws('; ',
        CASE WHEN options IS NOT NULL THEN
            pg_catalog.format('GRANT %I TO %I WITH ADMIN %s, INHERIT %s, SET %s GRANTED BY %I', granted, holder, admin::text,
                inherits::text, sets::text, pg_catalog.pg_get_userbyid(coalesce(
                    (SELECT pg_catalog.min(m.grantor) FROM pgaa.grants_of(granted, holder) AS m), 10))) END,
        (SELECT pg_catalog.string_agg(pg_catalog.format('REVOKE %s %I FROM %I GRANTED BY %I',
                    o.option, granted, holder, pg_catalog.pg_get_userbyid(m.grantor)), '; ')
           FROM pgaa.grants_of(granted, holder) AS m
          CROSS JOIN (VALUES ('', options IS NULL), ('ADMIN OPTION FOR', NOT admin),
                             ('INHERIT OPTION FOR', NOT inherits), ('SET OPTION FOR', NOT sets)) AS o(option, revoked)
          WHERE o.revoked));
END
$function$;

-- The statement that gives an item of a role its value; without a value that takes it away.
CREATE OR REPLACE FUNCTION pgaa.role_statement(role text, item text, value jsonb) RETURNS text
    LANGUAGE plpgsql STABLE AS $function$
DECLARE
    kind text := pg_catalog.split_part(item, ': ', 1);
    object text := pg_catalog.substr(item, pg_catalog.length(kind) + 3);
    word text := value #>> '{}';
    target text := CASE role WHEN '' THEN pg_catalog.format('DATABASE %I', pg_catalog.current_database()) ELSE pg_catalog.format('ROLE %I', role) END;
BEGIN
    IF kind = 'role' THEN
        RETURN pg_catalog.format(CASE WHEN value IS NULL THEN 'DROP ROLE %I'
                                      WHEN value = 'true' THEN 'CREATE ROLE %I'
                                      ELSE 'ALTER ROLE %I RENAME TO %I' END, role, word);
    ELSIF kind = 'member of' THEN
        RETURN pgaa.change_membership(object, role, value);
    ELSIF kind = 'with' THEN
        RETURN pgaa.change_grantors(pg_catalog.substr(object, pg_catalog.length('grantors of ') + 1), role, value);
    ELSIF kind = 'comment' THEN
        RETURN pg_catalog.format('COMMENT ON %s IS %L', target, word);
    ELSIF kind = 'owner' THEN
        RETURN pg_catalog.format('ALTER DATABASE %I OWNER TO %I', pg_catalog.current_database(), word);
    ELSIF kind = 'on database' THEN
        object := pg_catalog.upper(object);
        RETURN CASE WHEN value IS NULL THEN pgaa.revoke_on_database(role, object, '')
            ELSE pg_catalog.concat(
                pg_catalog.format('GRANT %s ON DATABASE %I TO %s', object, pg_catalog.current_database(),
                    CASE role WHEN '' THEN 'PUBLIC' ELSE pg_catalog.quote_ident(role) END),
                CASE WHEN word = 'true' THEN ' WITH GRANT OPTION'
                     ELSE '; ' || pgaa.revoke_on_database(role, object, 'GRANT OPTION FOR') END) END;
    ELSIF kind = 'not on database' THEN
        RETURN pg_catalog.format(CASE WHEN value IS NULL THEN 'GRANT %s ON DATABASE %I TO %s'
                                      ELSE 'REVOKE %s ON DATABASE %I FROM %s' END,
            pg_catalog.upper(object), pg_catalog.current_database(), 'PUBLIC');
    ELSIF kind NOT IN ('set', 'set in database') THEN
        RETURN pg_catalog.format('ALTER %s %s', target, CASE kind
            WHEN 'noinherit' THEN CASE WHEN value IS NULL THEN 'INHERIT' ELSE 'NOINHERIT' END
            WHEN 'connection limit' THEN 'CONNECTION LIMIT ' || coalesce(word, '-1')
            WHEN 'valid until' THEN pg_catalog.format('VALID UNTIL %L', coalesce(word, 'infinity'))
            WHEN 'password' THEN pg_catalog.format('PASSWORD %L', word)
            ELSE CASE WHEN value IS NULL THEN 'NO' ELSE '' END || pg_catalog.upper(kind) END);
    END IF;
    target := CASE WHEN role = '' AND kind = 'set' THEN 'ROLE ALL' ELSE target END
        || CASE WHEN role <> '' AND kind = 'set in database'
                THEN pg_catalog.format(' IN DATABASE %I', pg_catalog.current_database()) ELSE '' END;
    IF value IS NULL THEN
        RETURN pg_catalog.format('ALTER %s RESET %I', target, object);
    END IF;
    -- search_path and temp_tablespaces are lists of names, which SET would quote as one. set_config() avoids that for the first, but would
    -- fail on a tablespace that is missing here.
    IF pg_catalog.lower(object) = 'search_path' THEN
        RETURN pg_catalog.format('SELECT pg_catalog.set_config(''search_path'', %L, true); ALTER %s SET search_path FROM CURRENT; '
                                 'SELECT pg_catalog.set_config(''search_path'', %L, true)', word, target, pg_catalog.current_setting('search_path'));
    END IF;
    RETURN pg_catalog.format('ALTER %s SET %I TO %s', target, object,
        CASE WHEN pg_catalog.lower(object) = 'temp_tablespaces'
             THEN (SELECT coalesce(pg_catalog.string_agg(pg_catalog.quote_literal(
                              coalesce(pg_catalog.replace(m.found[1], '""', '"'), pg_catalog.lower(m.found[2] COLLATE "C"))), ', '), '''''')
                     FROM pg_catalog.regexp_matches(word, '"((?:[^"]|"")*)"|([^", ]+)', 'g') AS m(found))
             ELSE pg_catalog.quote_literal(word) END);
END
$function$;

-- Runs a statement; returns why it can't be done.
CREATE OR REPLACE FUNCTION pgaa.attempt(statement text) RETURNS text LANGUAGE plpgsql AS $function$
DECLARE
    detail text;
BEGIN
    EXECUTE statement;
    RETURN NULL;
EXCEPTION WHEN OTHERS THEN
    GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
    RETURN pg_catalog.concat_ws('; ', SQLERRM, nullif(pg_catalog.left(detail, 200), ''));
END
$function$;
