-- Migration 13: roles travel. Runs once, in a transaction.
--
-- Roles are compared item by item: an attribute, the password's verifier, a membership, a setting.
-- Three states of an item count: `mesh`, the newest that any node has published; `here`, what the
-- catalogs hold; `base`, where the two were last equal. What differs between `here` and `base` was
-- changed on this node, and is published. What differs between `mesh` and `base` was changed on
-- another, and is applied. Where both have changed, this node publishes its own, which is newer.
--
-- These functions run in the transactions of any role, so they set what they depend on, and contain no
-- backslash, whose meaning depends on standard_conforming_strings.

-- Replicated. Each row is written by its node alone, so that no two nodes ever write one row. `items` has
-- for each item {"at": when it was changed, in microseconds, or 0; "is": its value, missing where there is
-- none}. The name '' stands for the database and for ALTER ROLE ALL. The item "role" is true, missing when
-- the role was dropped, or its new name.
CREATE TABLE pgaa.role (
    node uuid,
    name text COLLATE "C",
    items jsonb NOT NULL,
    PRIMARY KEY (name, node)
);

-- Never replicated: the base. `print` changes with the role's rows in the catalogs.
CREATE TABLE pgaa.role_here (
    name text COLLATE "C" PRIMARY KEY,
    role oid NOT NULL,
    print text,
    items jsonb NOT NULL
);

-- Never replicated: what could not be applied yet, and why. It has no key, so that nobody ever waits for
-- another who writes.
CREATE TABLE pgaa.role_problem (
    name text COLLATE "C" NOT NULL,
    problem text NOT NULL
);

-- Never replicated: roles of which something has arrived. Two streams that bring parts of one role at once don't
-- see each other's, so the agent applies it once more when both have committed.
CREATE TABLE pgaa.role_arrived (name text COLLATE "C" NOT NULL);

-- Never replicated: the agent's own roles, which each node keeps for itself.
CREATE TABLE pgaa.role_kept (name text COLLATE "C" PRIMARY KEY);

-- Has this node begun to take part?
CREATE FUNCTION pgaa.roles_travel() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pgaa.role_here AS h WHERE h.name = '');
END
$function$;

-- The roles that travel, each with a fingerprint: a new version of a row has another place (ctid). The
-- groups of a role belong to it, because they may be renamed.
CREATE FUNCTION pgaa.role_prints() RETURNS TABLE (name text, role oid, print text)
    LANGUAGE sql STABLE AS $function$
SELECT r.name, r.oid, pg_catalog.concat_ws(' ', r.print, m.print, s.print, d.print)
  FROM (SELECT a.rolname::text COLLATE "C" AS name, a.oid,
               pg_catalog.hashtidextended(a.ctid, a.xmin::text::int8) AS print
          FROM pg_catalog.pg_authid AS a
         WHERE a.oid >= 16384
           AND NOT EXISTS (SELECT FROM pgaa.role_kept AS k WHERE k.name = a.rolname::text COLLATE "C")
         UNION ALL
        SELECT '' COLLATE "C", 0::oid, 0::int8) AS r
  LEFT JOIN (SELECT m.member,
                    pg_catalog.sum(pg_catalog.hashtidextended(m.ctid, m.xmin::text::int8)
                        + pg_catalog.hashtidextended(g.ctid, g.xmin::text::int8)::numeric) AS print
               FROM pg_catalog.pg_auth_members AS m
               JOIN pg_catalog.pg_authid AS g ON g.oid = m.roleid
              GROUP BY m.member) AS m ON m.member = r.oid
  LEFT JOIN (SELECT s.setrole,
                    pg_catalog.sum(pg_catalog.hashtidextended(s.ctid, s.xmin::text::int8)) AS print
               FROM pg_catalog.pg_db_role_setting AS s
              GROUP BY s.setrole) AS s ON s.setrole = r.oid
  LEFT JOIN (SELECT pg_catalog.hashtextextended(pg_catalog.concat(pg_catalog.pg_get_userbyid(d.datdba), d.datacl), 0) AS print
               FROM pg_catalog.pg_database AS d
              WHERE d.datname = pg_catalog.current_database()) AS d ON true
$function$;

-- All of them as one text. Every schema change asks whether a role has changed, and this takes less time.
CREATE FUNCTION pgaa.print_of_roles() RETURNS text LANGUAGE plpgsql STABLE AS $function$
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
CREATE FUNCTION pgaa.role_items(wanted oid) RETURNS jsonb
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
    -- Everybody has these two, until they are revoked.
    SELECT 'not on database: ' || pg_catalog.lower(p.privilege), pg_catalog.to_jsonb(true)
      FROM pg_catalog.pg_database AS d
     CROSS JOIN (VALUES ('CONNECT'), ('TEMPORARY')) AS p(privilege)
     WHERE wanted = 0 AND d.datname = pg_catalog.current_database() AND d.datacl IS NOT NULL
       AND NOT EXISTS (SELECT FROM pg_catalog.aclexplode(d.datacl) AS a
                        WHERE a.grantee = 0 AND a.privilege_type = p.privilege)
       ) AS i(item, value));
END
$function$;

-- What the mesh says of a role. What is older than the role is of another one with its name.
CREATE FUNCTION pgaa.role_in_mesh(wanted text) RETURNS TABLE (item text, value jsonb, at int8)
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

-- The statements that revoke what a role has on the database, or its GRANT OPTION: each grantor's, because PostgreSQL
-- revokes only what the one has granted who asks.
CREATE FUNCTION pgaa.revoke_on_database(role text, privilege text, option text) RETURNS text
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

-- The statements that give a membership its options (see role_items), or take it away. PostgreSQL 16 and later have one of
-- each grantor.
CREATE FUNCTION pgaa.change_membership(granted text, holder text, options jsonb) RETURNS text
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
            pg_catalog.format('GRANT %I TO %I WITH ADMIN %s, INHERIT %s, SET %s', granted, holder, admin::text,
                inherits::text, sets::text) END,
        (SELECT pg_catalog.string_agg(pg_catalog.format('REVOKE %s %I FROM %I GRANTED BY %I',
                    o.option, granted, holder, pg_catalog.pg_get_userbyid(m.grantor)), '; ')
           FROM pg_catalog.pg_auth_members AS m
           JOIN pg_catalog.pg_authid AS g ON g.oid = m.roleid AND g.rolname = granted
           JOIN pg_catalog.pg_authid AS r ON r.oid = m.member AND r.rolname = holder
          CROSS JOIN (VALUES ('', options IS NULL), ('ADMIN OPTION FOR', NOT admin),
                             ('INHERIT OPTION FOR', NOT inherits), ('SET OPTION FOR', NOT sets)) AS o(option, revoked)
          WHERE o.revoked));
END
$function$;

-- The statement that gives an item of a role its value; without a value that takes it away.
CREATE FUNCTION pgaa.role_statement(role text, item text, value jsonb) RETURNS text
    LANGUAGE plpgsql STABLE AS $function$
DECLARE
    kind text := pg_catalog.split_part(item, ': ', 1);
    object text := pg_catalog.substr(item, pg_catalog.length(kind) + 3);
    word text := value #>> '{}';
    target text;
BEGIN
    IF kind = 'role' THEN
        RETURN pg_catalog.format(CASE WHEN value IS NULL THEN 'DROP ROLE %I'
                                      WHEN value = 'true' THEN 'CREATE ROLE %I'
                                      ELSE 'ALTER ROLE %I RENAME TO %I' END, role, word);
    ELSIF kind = 'member of' THEN
        RETURN pgaa.change_membership(object, role, value);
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
        RETURN pg_catalog.format('ALTER ROLE %I %s', role, CASE kind
            WHEN 'noinherit' THEN CASE WHEN value IS NULL THEN 'INHERIT' ELSE 'NOINHERIT' END
            WHEN 'connection limit' THEN 'CONNECTION LIMIT ' || coalesce(word, '-1')
            WHEN 'valid until' THEN pg_catalog.format('VALID UNTIL %L', coalesce(word, 'infinity'))
            WHEN 'password' THEN pg_catalog.format('PASSWORD %L', word)
            ELSE CASE WHEN value IS NULL THEN 'NO' ELSE '' END || pg_catalog.upper(kind) END);
    END IF;
    target := CASE WHEN role <> '' THEN pg_catalog.format('ROLE %I', role)
                   WHEN kind = 'set' THEN 'ROLE ALL'
                   ELSE pg_catalog.format('DATABASE %I', pg_catalog.current_database()) END
        || CASE WHEN role <> '' AND kind = 'set in database'
                THEN pg_catalog.format(' IN DATABASE %I', pg_catalog.current_database()) ELSE '' END;
    IF value IS NULL THEN
        RETURN pg_catalog.format('ALTER %s RESET %I', target, object);
    END IF;
    -- These two are lists of names, and stored as such.
    RETURN pg_catalog.format('ALTER %s SET %I TO %s', target, object,
        CASE WHEN pg_catalog.lower(object) IN ('search_path', 'temp_tablespaces')
             THEN (SELECT coalesce(pg_catalog.string_agg(pg_catalog.quote_literal(
                              coalesce(pg_catalog.replace(m.found[1], '""', '"'), m.found[2])), ', '), '''''')
                     FROM pg_catalog.regexp_matches(word, '"((?:[^"]|"")*)"|([^", ]+)', 'g') AS m(found))
             ELSE pg_catalog.quote_literal(word) END);
END
$function$;

-- Runs a statement; returns why it can't be done.
CREATE FUNCTION pgaa.attempt(statement text) RETURNS text LANGUAGE plpgsql AS $function$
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

-- The items that let a role change the schema. They change without the schema lease. `membership`: USAGE or MEMBER.
CREATE FUNCTION pgaa.rights_of(role name, membership text) RETURNS text[] LANGUAGE plpgsql STABLE AS $function$
BEGIN
    IF (SELECT r.rolsuper FROM pg_catalog.pg_authid AS r WHERE r.rolname = role) THEN
        RETURN '{superuser}';
    END IF;
    RETURN ARRAY(SELECT 'member of: ' || pg_catalog.pg_get_userbyid(m.roleid) FROM pg_catalog.pg_auth_members AS m
                  WHERE pg_catalog.pg_has_role(role, m.roleid, membership) GROUP BY m.roleid)
        || CASE WHEN pg_catalog.has_database_privilege(role, pg_catalog.current_database(), 'CREATE')
                THEN ARRAY['on database: create'] END;
END
$function$;

-- One node has revoked a right while the author of a change still used it on another one. Grants such rights again, and
-- returns them: the caller revokes them after the statement, in the same transaction.
CREATE FUNCTION pgaa.lend_rights(change pgaa.schema_change) RETURNS text[] LANGUAGE plpgsql AS $function$
DECLARE
    here text[] := pgaa.rights_of(change.author, 'MEMBER');
    item text;
    lent text[] := '{}';
BEGIN
    FOREACH item IN ARRAY change.rights LOOP
        CONTINUE WHEN here && ARRAY[item, 'superuser'];
        IF pgaa.attempt(pgaa.role_statement(change.author, item, 'false')) IS NULL THEN
            lent := lent || item;
        END IF;
    END LOOP;
    RETURN lent;
END
$function$;

-- What differs between the mesh and the catalogs, and was changed elsewhere: "role" first. What nodes had
-- before they took part (at 0) only adds to what is here, and limits no role that is.
CREATE FUNCTION pgaa.role_changes(wanted text, here jsonb, base jsonb) RETURNS TABLE (item text, value jsonb)
    LANGUAGE sql STABLE AS $function$
WITH mesh AS MATERIALIZED (SELECT m.* FROM pgaa.role_in_mesh(wanted) AS m)
SELECT i.item, m.value
  FROM mesh AS m
  FULL JOIN pg_catalog.jsonb_each(here) AS h(item, value) ON h.item = m.item
 CROSS JOIN LATERAL (SELECT coalesce(m.item, h.item) AS item) AS i
 WHERE m.value IS DISTINCT FROM h.value
   AND h.value IS NOT DISTINCT FROM base->i.item
   AND CASE WHEN m.item IS NULL THEN EXISTS (SELECT FROM mesh AS r WHERE r.item = 'role' AND r.at > 0)
            ELSE m.at > 0 OR h.item IS NULL AND (here = '{}'
                 OR m.item NOT IN ('noinherit', 'connection limit', 'valid until')) END
 ORDER BY i.item <> 'role', i.item
$function$;

-- Applies what the mesh says of a role to the catalogs. Never fails: what can't be done is noted, and the
-- agent tries again. Returns whether the role was created.
CREATE FUNCTION pgaa.apply_role(wanted text) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    id oid := CASE WHEN wanted = '' THEN 0
                   ELSE (SELECT r.oid FROM pg_catalog.pg_authid AS r WHERE r.rolname = wanted) END;
    known pgaa.role_here := (SELECT h FROM pgaa.role_here AS h WHERE h.name = wanted);
    here jsonb := pgaa.role_items(id);
    change record;
    problem text;
    problems text;
    applied text[] := '{}';
BEGIN
    DELETE FROM pgaa.role_problem AS p WHERE p.name = wanted;
    IF id BETWEEN 1 AND 16383 OR EXISTS (SELECT FROM pgaa.role_kept AS k WHERE k.name = wanted)
        -- It was created, dropped or renamed here, which is not published yet.
        OR id IS DISTINCT FROM known.role AND pgaa.roles_travel() THEN
        RETURN false;
    END IF;
    FOR change IN SELECT c.* FROM pgaa.role_changes(wanted, here, coalesce(known.items, here)) AS c LOOP
        -- A name that is taken stays whose it is.
        IF change.item = 'role' AND pg_catalog.jsonb_typeof(change.value) = 'string' AND EXISTS (
               SELECT FROM pg_catalog.pg_authid AS r WHERE r.rolname = change.value #>> '{}') THEN
            change.value := NULL;
        END IF;
        -- There is no such role here, and none is to be created.
        EXIT WHEN id IS NULL AND NOT (change.item = 'role' AND change.value IS NOT DISTINCT FROM 'true');
        IF change.item = 'role' AND change.value IS NULL THEN
            -- What it may do with the database would keep it.
            PERFORM pgaa.attempt(pgaa.role_statement(wanted, k.item, NULL))
               FROM pg_catalog.jsonb_object_keys(here) AS k(item) WHERE pg_catalog.starts_with(k.item, 'on database: ');
        END IF;
        problem := pgaa.attempt(pgaa.role_statement(wanted, change.item, change.value));
        problems := pg_catalog.concat_ws('; ', problems, problem);
        applied := applied || change.item;
        id := coalesce(id, (SELECT r.oid FROM pg_catalog.pg_authid AS r WHERE r.rolname = wanted));
        IF change.item = 'role' AND change.value IS DISTINCT FROM 'true' THEN
            -- One that was dropped elsewhere and can't be dropped yet lets nobody in any more.
            IF problem IS NOT NULL AND here ? 'login' THEN
                PERFORM pgaa.attempt(pgaa.role_statement(wanted, 'login', NULL));
            END IF;
            EXIT;
        END IF;
    END LOOP;
    IF problems <> '' THEN
        INSERT INTO pgaa.role_problem (name, problem) VALUES (wanted, problems);
    END IF;
    PERFORM pgaa.note_role(n.name, id, here, coalesce(known.items, here), applied)
       FROM (SELECT wanted AS name UNION
             SELECT r.rolname FROM pg_catalog.pg_authid AS r WHERE r.oid = id) AS n;
    RETURN here = '{}' AND id > 0;
EXCEPTION WHEN OTHERS THEN
    INSERT INTO pgaa.role_problem (name, problem) VALUES (wanted, SQLERRM);
    RETURN false;
END
$function$;

-- Notes that mesh and catalogs are equal, but for what was changed here and is not published yet: that
-- keeps its base.
CREATE FUNCTION pgaa.note_role(wanted text, id oid, before jsonb, base jsonb, applied text[]) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    own jsonb := (SELECT pg_catalog.jsonb_object_agg(k.item, base->k.item)
                    FROM pg_catalog.jsonb_object_keys(before || base) AS k(item)
                   WHERE before->k.item IS DISTINCT FROM base->k.item);
BEGIN
    -- It has still to publish what it had before it takes part.
    IF NOT pgaa.roles_travel() AND (wanted = '' OR before <> '{}' AND NOT EXISTS (
           SELECT FROM pgaa.role_here AS h WHERE h.name = wanted)) THEN
        RETURN;
    END IF;
    DELETE FROM pgaa.role_here AS h WHERE h.name = wanted;
    INSERT INTO pgaa.role_here (name, role, print, items)
    SELECT p.name, p.role, CASE WHEN own IS NULL AND m.items IS NULL THEN p.print END,
           pg_catalog.jsonb_strip_nulls(h.items || coalesce(m.items, '{}') || coalesce(own, '{}'))
      FROM pgaa.role_prints() AS p
     CROSS JOIN pgaa.role_items(id) AS h(items)
     -- What another session has committed meanwhile is still to be published. Two items change others when they are applied.
     CROSS JOIN LATERAL (
           SELECT pg_catalog.jsonb_object_agg(k.item, before->k.item)
             FROM pg_catalog.jsonb_object_keys(before || h.items) AS k(item)
            WHERE before->k.item IS DISTINCT FROM h.items->k.item
              AND NOT applied && ARRAY[k.item, 'role', 'noinherit']) AS m(items)
     WHERE p.role = id AND p.name = wanted;
END
$function$;

-- When something about a role is changed now, in microseconds: above what it replaces, whatever the clocks say.
CREATE FUNCTION pgaa.role_clock(wanted text) RETURNS int8 LANGUAGE plpgsql AS $function$
BEGIN
    RETURN greatest(
        (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000000)::int8,
        (SELECT pg_catalog.max((i.word->>'at')::int8) + 1 FROM pgaa.role AS r
          CROSS JOIN LATERAL pg_catalog.jsonb_each(r.items) AS i(item, word) WHERE r.name = wanted));
END
$function$;

-- The names that roles have lost, and what each of these roles is called now: NULL if it was dropped. `place` is the order
-- in which the other nodes can follow, because a name has to be free before a role gets it. Roles that have exchanged their
-- names pass through others that nobody has.
CREATE FUNCTION pgaa.freed_names() RETURNS TABLE (place int4, name text, becomes text)
    LANGUAGE sql STABLE AS $function$
WITH RECURSIVE freed AS MATERIALIZED (
    SELECT h.name, h.role, r.rolname::text COLLATE "C" AS becomes
      FROM pgaa.role_here AS h
      LEFT JOIN pg_catalog.pg_authid AS r ON r.oid = h.role
     WHERE h.name <> '' AND r.rolname IS DISTINCT FROM h.name
), chain AS (
    SELECT f.name, f.becomes AS next, 0 AS place FROM freed AS f
     UNION ALL
    SELECT c.name, f.becomes, c.place + 1
      FROM chain AS c JOIN freed AS f ON f.name = c.next
     WHERE c.next <> c.name
), chains AS (
    SELECT c.name, pg_catalog.max(c.place) AS place, pg_catalog.bool_or(c.next = c.name) IS TRUE AS exchanged
      FROM chain AS c
     GROUP BY c.name
)
SELECT CASE WHEN c.exchanged THEN s.step ELSE c.place END,
       CASE WHEN s.step = 1 THEN p.name ELSE f.name END,
       CASE WHEN c.exchanged AND s.step = 0 THEN p.name ELSE f.becomes END
  FROM freed AS f
  JOIN chains AS c ON c.name = f.name
 CROSS JOIN LATERAL (SELECT pg_catalog.concat('pgaa_passing_', f.role) COLLATE "C" AS name) AS p
 CROSS JOIN LATERAL pg_catalog.generate_series(0, c.exchanged::int4) AS s(step)
$function$;

-- Publishes that a role was dropped, or has another name now. Another role may have this one.
CREATE FUNCTION pgaa.publish_end(wanted text, becomes text) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    DELETE FROM pgaa.role_here AS h WHERE h.name = wanted;
    PERFORM pgaa.write_role(wanted, pg_catalog.jsonb_build_object('role', pg_catalog.jsonb_strip_nulls(
        pg_catalog.jsonb_build_object('at', pgaa.role_clock(wanted), 'is', becomes))));
END
$function$;

-- Publishes how a role differs from its base. The first time everything does: then only what the mesh
-- doesn't know yet, at 0, so that it replaces nothing.
CREATE FUNCTION pgaa.publish_role(wanted text, id oid, first boolean) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    known pgaa.role_here := (SELECT h FROM pgaa.role_here AS h WHERE h.name = wanted);
    here jsonb;
    noted text;
    base jsonb := coalesce(known.items, '{}');
    now int8 := CASE WHEN first THEN 0 ELSE pgaa.role_clock(wanted) END;
    changes jsonb;
BEGIN
    -- In one statement: what is committed between two would be taken for published.
    SELECT p.print, pgaa.role_items(id) INTO noted, here FROM pgaa.role_prints() AS p WHERE p.role = id AND p.name = wanted;
    IF here IS NULL OR base ? 'role' AND known.role IS DISTINCT FROM id THEN
        -- It has another name by now. Or that another role has lost this name could not be published yet.
        RETURN;
    END IF;
    DELETE FROM pgaa.role_here AS h WHERE h.name = wanted;
    changes := (
        SELECT pg_catalog.jsonb_object_agg(k.item, pg_catalog.jsonb_strip_nulls(pg_catalog.jsonb_build_object(
                   'at', now, 'is', here->k.item)))
          FROM pg_catalog.jsonb_object_keys(here || base) AS k(item)
         WHERE here->k.item IS DISTINCT FROM base->k.item
           AND NOT (first AND EXISTS (SELECT FROM pgaa.role_in_mesh(wanted) AS m WHERE m.item = k.item)));
    IF changes IS NOT NULL THEN
        PERFORM pgaa.write_role(wanted, changes);
    END IF;
    INSERT INTO pgaa.role_here (name, role, print, items) VALUES (wanted, id, noted, here);
END
$function$;

-- Writes this node's row of a role. Delete and insert, not update: an update of a row that a subscriber
-- lacks would be skipped there for ever.
CREATE FUNCTION pgaa.write_role(wanted text, changes jsonb) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    own uuid := (SELECT l.node FROM pgaa.local AS l);
    known jsonb := (SELECT r.items FROM pgaa.role AS r WHERE r.name = wanted AND r.node = own);
BEGIN
    DELETE FROM pgaa.role AS r WHERE r.name = wanted AND r.node = own;
    INSERT INTO pgaa.role (node, name, items)
    VALUES (own, wanted, CASE WHEN changes ? 'role' THEN changes ELSE coalesce(known, '{}') || changes END);
END
$function$;

-- Publishes what has changed here, and writes nothing where nothing has. A transaction that changes the
-- schema calls it first, so that a role arrives before the GRANT that names it. The agent calls it without
-- patience: it begins to take part, and never waits for a transaction that publishes the same role.
CREATE FUNCTION pgaa.publish_roles(patient boolean DEFAULT true) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    SET plan_cache_mode = force_generic_plan AS $function$
DECLARE
    first boolean := NOT pgaa.roles_travel();
    change record;
    overtaken boolean;
BEGIN
    IF first AND patient OR pg_catalog.current_setting('transaction_read_only')::boolean THEN
        RETURN;
    END IF;
    FOR attempt IN 1 .. 3 LOOP
        overtaken := false;
        -- First the names that belong to no role any more, or to another one, then the rest: in this order the other
        -- nodes can rename the roles.
        FOR change IN
            SELECT f.place, f.name, NULL::oid AS role, f.becomes FROM pgaa.freed_names() AS f
             UNION ALL
            SELECT NULL, p.name, p.role, NULL
              FROM pgaa.role_prints() AS p
              LEFT JOIN pgaa.role_here AS h ON h.name = p.name
             WHERE p.print IS DISTINCT FROM h.print
             ORDER BY place NULLS LAST, role
        LOOP
            BEGIN
                IF change.place IS NOT NULL THEN
                    PERFORM pgaa.publish_end(change.name, change.becomes);
                ELSE
                    PERFORM pgaa.publish_role(change.name, change.role, first);
                END IF;
            EXCEPTION
                -- Another transaction has published it, and has committed before this one: perhaps as it was before.
                WHEN unique_violation OR serialization_failure THEN
                    overtaken := true;
                WHEN lock_not_available THEN
                    IF patient THEN
                        RAISE;
                    END IF;
            END;
        END LOOP;
        EXIT WHEN NOT overtaken;
    END LOOP;
END
$function$;

-- Names that no role has any more: who said so last and when, and how many nodes have a row of them.
CREATE FUNCTION pgaa.role_ends() RETURNS TABLE (name text, node uuid, at int8, rows int8)
    LANGUAGE sql STABLE AS $function$
SELECT w.name, w.node, w.at, w.rows
  FROM (SELECT r.name, r.node, i.at, pg_catalog.jsonb_typeof(r.items->'role'->'is') AS kind,
               pg_catalog.count(*) OVER (PARTITION BY r.name) AS rows,
               pg_catalog.row_number() OVER (PARTITION BY r.name ORDER BY i.at DESC NULLS LAST, r.node DESC) AS place
          FROM pgaa.role AS r
         CROSS JOIN LATERAL (SELECT (r.items->'role'->>'at')::int8 AS at) AS i) AS w
 WHERE w.place = 1 AND w.at IS NOT NULL AND w.kind IS DISTINCT FROM 'boolean'
$function$;

-- What the agent calls when something has changed, or could not be applied.
CREATE FUNCTION pgaa.carry_roles() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms'
    SET plan_cache_mode = force_generic_plan AS $function$
DECLARE
    first boolean := NOT pgaa.roles_travel();
    arrived text[];
BEGIN
    PERFORM pgaa.publish_roles(false);
    WITH gone AS (DELETE FROM pgaa.role_arrived AS a RETURNING a.name)
    SELECT pg_catalog.array_agg(g.name) INTO arrived FROM gone AS g;
    PERFORM pgaa.apply_role(n.name)
       FROM (SELECT r.name FROM pgaa.role AS r WHERE first
              UNION SELECT p.name FROM pgaa.role_problem AS p
              UNION SELECT a.name FROM pg_catalog.unnest(arrived) AS a(name)) AS n;
    -- A role that was dropped 30 days ago is forgotten, by the node that dropped it last. Some
    -- applications create roles all the time.
    DELETE FROM pgaa.role AS r
     USING pgaa.local AS l, pgaa.role_ends() AS e
     WHERE r.node = l.node AND e.name = r.name
       AND e.at < (extract(epoch FROM pg_catalog.now() - interval '30 days') * 1000000)::int8
       AND (e.node <> r.node OR e.rows = 1);
END
$function$;

-- ENABLE REPLICA, and only in pglogical's apply workers: whoever copies the table copies the roles as well.
-- The row must be in the table before it is applied. An AFTER trigger would do, but pglogical's workers leak
-- a reference to the table with each, and log that. So this one inserts the row itself.
CREATE FUNCTION pgaa.role_arrives() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
    SET plan_cache_mode = force_generic_plan AS $function$
BEGIN
    IF pg_catalog.pg_trigger_depth() > 1 OR NOT EXISTS (
           SELECT FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()) AS a
            WHERE pg_catalog.starts_with(a.backend_type, 'pglogical apply ')) THEN
        RETURN NEW;
    END IF;
    DELETE FROM pgaa.role AS r WHERE r.name = NEW.name AND r.node = NEW.node;
    INSERT INTO pgaa.role (node, name, items) VALUES (NEW.node, NEW.name, NEW.items);
    INSERT INTO pgaa.role_arrived (name) VALUES (NEW.name);
    IF pgaa.apply_role(NEW.name) THEN
        -- Others may have waited to become its members.
        PERFORM pgaa.apply_role(n.name) FROM (SELECT DISTINCT p.name FROM pgaa.role_problem AS p) AS n;
    END IF;
    RETURN NULL;
END
$function$;
CREATE TRIGGER role_arrives BEFORE INSERT ON pgaa.role FOR EACH ROW EXECUTE FUNCTION pgaa.role_arrives();
ALTER TABLE pgaa.role ENABLE REPLICA TRIGGER role_arrives
