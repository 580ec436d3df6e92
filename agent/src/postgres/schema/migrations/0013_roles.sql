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

CREATE FUNCTION pgaa.role_arrives() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER role_arrives BEFORE INSERT ON pgaa.role FOR EACH ROW EXECUTE FUNCTION pgaa.role_arrives();
ALTER TABLE pgaa.role ENABLE REPLICA TRIGGER role_arrives
