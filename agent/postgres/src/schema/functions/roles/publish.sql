-- Publishes roles that were changed on this node.

-- When something about a role is changed now, in microseconds: above what it replaces, whatever the clocks say.
CREATE OR REPLACE FUNCTION pgaa.role_clock(wanted text) RETURNS int8 LANGUAGE plpgsql AS $function$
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
CREATE OR REPLACE FUNCTION pgaa.freed_names() RETURNS TABLE (place int4, name text, becomes text)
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
CREATE OR REPLACE FUNCTION pgaa.publish_end(wanted text, becomes text) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    DELETE FROM pgaa.role_here AS h WHERE h.name = wanted;
    IF EXISTS (SELECT FROM pgaa.role_kept AS k WHERE k.name = wanted) OR pg_catalog.pg_get_userbyid(10) = becomes THEN
        RETURN;
    END IF;
    PERFORM pgaa.write_role(wanted, pg_catalog.jsonb_build_object('role', pg_catalog.jsonb_strip_nulls(
        pg_catalog.jsonb_build_object('at', pgaa.role_clock(wanted), 'is', becomes))));
END
$function$;

-- Publishes how a role differs from its base. The first time everything does: then only what the mesh
-- doesn't know yet, at 0, so that it replaces nothing.
CREATE OR REPLACE FUNCTION pgaa.publish_role(wanted text, id oid, first boolean) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    known pgaa.role_here := pgaa.lock_role_base(wanted);
    here jsonb;
    noted text;
    base jsonb := coalesce(known.items, '{}');
    now int8;
    changes jsonb;
BEGIN
    IF known.name IS NULL AND NOT first AND pgaa.is_own_superuser(id) THEN
        -- This node was upgraded. Its superuser's password may be outdated, so it must not replace a newer one in the mesh.
        first := true;
        INSERT INTO pgaa.role_arrived (name) VALUES (wanted);
    END IF;
    now := CASE WHEN first THEN 0 ELSE pgaa.role_clock(wanted) END;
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
CREATE OR REPLACE FUNCTION pgaa.write_role(wanted text, changes jsonb) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    own uuid := (SELECT l.node FROM pgaa.local AS l);
    known jsonb := (SELECT r.items FROM pgaa.role AS r WHERE r.name = wanted AND r.node = own);
BEGIN
    DELETE FROM pgaa.role AS r WHERE r.name = wanted AND r.node = own;
    INSERT INTO pgaa.role (node, name, items)
    VALUES (own, wanted, CASE WHEN changes ? 'role' THEN changes ELSE coalesce(known, '{}') || changes END);
END
$function$;

-- Publishes what has changed here, and writes nothing where nothing has. The module calls it before a change of roles commits. A transaction
-- that changes the schema calls it first, so that a role arrives before the GRANT that names it. The agent calls it without
-- patience: it begins to take part, and never waits for a transaction that publishes the same role.
CREATE OR REPLACE FUNCTION pgaa.publish_roles(patient boolean DEFAULT true) RETURNS void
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

-- Precedes a change that names roles. One may be new, even before the agent has published any.
CREATE OR REPLACE FUNCTION pgaa.publish_changed_roles() RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    roles text := pgaa.print_of_roles();
BEGIN
    IF pg_catalog.current_setting('pgaa.published', true) IS DISTINCT FROM roles THEN
        PERFORM pgaa.publish_roles(pgaa.roles_travel());
        PERFORM pg_catalog.set_config('pgaa.published', roles, false);
    END IF;
END
$function$;

-- The module calls it after a role is renamed. Schema changes name roles, so the rename is ordered among them. It takes a number that no
-- change gets, so the next holder waits for the end of this lease.
CREATE OR REPLACE FUNCTION pgaa.order_role_rename() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF pgaa.need_schema_lease() <> 0 THEN
        PERFORM pgaa.next_change_number();
    END IF;
END
$function$;
