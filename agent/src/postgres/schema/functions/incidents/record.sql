-- Incidents are outcomes of conflicts that a person has to judge. docs/design/row-check.md

-- The same number on every node. `occasion` distinguishes incidents of one row.
CREATE OR REPLACE FUNCTION pgaa.incident_id(kind text, relation text, key text[], occasion text) RETURNS int8
    LANGUAGE sql STABLE
    RETURN ('x' || pg_catalog.left(pg_catalog.md5((ARRAY[kind, relation, occasion] || key)::text), 12))::bit(48)::int8;

-- Those that nobody has decided yet, published or not.
CREATE OR REPLACE FUNCTION pgaa.open_incidents() RETURNS SETOF pgaa.incident LANGUAGE sql STABLE AS $function$
SELECT i.*
  FROM (SELECT * FROM pgaa.incident
         UNION ALL
        SELECT * FROM pgaa.incident_outbox AS o WHERE NOT EXISTS (SELECT FROM pgaa.incident AS p WHERE p.id = o.id)) AS i
 WHERE NOT EXISTS (SELECT FROM pgaa.incident_decision AS d WHERE d.id = i.id)
$function$;
