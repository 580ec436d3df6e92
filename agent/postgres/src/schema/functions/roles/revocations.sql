-- A node that returns refuses the roles whose password or privileges were revoked meanwhile. docs/design/roles.md

-- The module replaces this body. For `length_ms`, the roles in `logins` can't log in, and the members of `groups` can neither log in nor
-- run statements. The OID 0 stands for all roles but superusers.
CREATE OR REPLACE FUNCTION pgaa.suspend_roles(logins oid[], groups oid[], length_ms int8) RETURNS void LANGUAGE plpgsql STRICT AS 'BEGIN END';

-- Finds the revocations (ddl/sql/revocations.sql) that this node has not applied, suspends their roles, and returns those revocations. A
-- revocation is an item of a role, or a schema change.
CREATE OR REPLACE FUNCTION pgaa.follow_revocations(revocations jsonb, length_ms int8) RETURNS jsonb
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    lacking jsonb;
BEGIN
    SELECT coalesce(pg_catalog.jsonb_agg(DISTINCT e.entry), '[]') INTO lacking
      FROM pg_catalog.jsonb_array_elements(revocations) AS e(entry),
           pg_catalog.jsonb_to_record(e.entry) AS v(node uuid, name text, item text, at int8, number int8)
     WHERE CASE WHEN v.number IS NULL
                THEN NOT EXISTS (SELECT FROM pgaa.role AS r WHERE r.name = v.name COLLATE "C" AND (r.items -> v.item ->> 'at')::int8 >= v.at)
                ELSE NOT EXISTS (SELECT FROM pgaa.schema_change AS c WHERE c.node = v.node AND c.number >= v.number) END;
    PERFORM pgaa.suspend_roles(coalesce(pg_catalog.array_agg(DISTINCT r.oid) FILTER (WHERE v.is_login), '{}'),
                               coalesce(pg_catalog.array_agg(DISTINCT r.oid) FILTER (WHERE NOT v.is_login), '{}'), length_ms)
       FROM pg_catalog.jsonb_to_recordset(lacking) AS v(name text, grantees text, is_login boolean)
       JOIN (SELECT a.oid, a.rolname::text, a.rolname::text FROM pg_catalog.pg_roles AS a UNION ALL VALUES (0::oid, '', 'public')) AS r(oid, name, word)
         ON r.name = v.name
            -- The statement isn't parsed, so this may find more roles than it names.
            OR pg_catalog.lower(r.word) = ANY (pg_catalog.regexp_split_to_array(v.grantees, '[[:space:],;"]+'))
            OR r.word ~ '[[:space:],;"]' AND pg_catalog.strpos(v.grantees, pg_catalog.replace(pg_catalog.lower(r.word), '"', '""')) > 0;
    RETURN lacking;
END
$function$;
