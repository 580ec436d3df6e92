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

-- The module calls it for a row of a table without a key that has lost a unique value. `occasion` is its commit.
CREATE OR REPLACE FUNCTION pgaa.record_removed_row(relation oid, fields text[], occasion int8) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    name text := pgaa.name_of(relation);
BEGIN
    INSERT INTO pgaa.incident_outbox (id, kind, relation, key, lost_row, other_relation)
    VALUES (pgaa.incident_id('removed', name, fields, occasion::text), 'removed', name, '{}', pg_catalog.json_object(fields), name)
        ON CONFLICT DO NOTHING;
END
$function$;

-- The module calls it when concurrent writes conflict in a table with row locks. If no peer was absent and a role has the locks turned off,
-- the conflict is expected. All nodes derive the same ID until the incident is decided, so a table has one at a time.
CREATE OR REPLACE FUNCTION pgaa.record_lost_writes(relation oid, is_of_absence boolean) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    name text := pgaa.name_of(relation);
BEGIN
    IF NOT pgaa.are_row_locks_off(NOT is_of_absence) THEN
        INSERT INTO pgaa.incident_outbox (id, kind, relation, key, other_relation, recorded_at)
        SELECT pgaa.incident_id('conflict', name, '{}', pg_catalog.concat(pg_catalog.sum(i.id))), 'conflict', name, '{}', name, pg_catalog.now()
          FROM pgaa.incident AS i JOIN pgaa.incident_decision AS d ON d.id = i.id
         WHERE i.kind = 'conflict' AND i.relation = name
            ON CONFLICT DO NOTHING;
    END IF;
END
$function$;
