-- The lanes of the shared sequences. They change hands under the schema lease. docs/design/sequences.md

-- The intended holder of each lane: the lanes are assigned to the members round-robin.
CREATE OR REPLACE FUNCTION pgaa.due_lanes(members int8[]) RETURNS SETOF pgaa.sequence_lane LANGUAGE sql IMMUTABLE AS $function$
SELECT l.lane, m.sorted[l.lane % pg_catalog.cardinality(members) + 1]
  FROM pg_catalog.generate_series(0, 127) AS l(lane), (SELECT ARRAY(SELECT pg_catalog.unnest(members) ORDER BY 1)) AS m(sorted)
$function$;

-- Runs on all nodes. No node has ceded a value yet.
CREATE OR REPLACE FUNCTION pgaa.note_first_lanes(members int8[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    INSERT INTO pgaa.sequence_lane SELECT d.* FROM pgaa.due_lanes(members) AS d ON CONFLICT DO NOTHING;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.assign_first_lanes() RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    members int8[];
BEGIN
    IF NOT EXISTS (SELECT FROM pgaa.sequence_lane) THEN
        members := ARRAY(SELECT pgaa.member_numbers());
        PERFORM pgaa.record_change(current_user, '{}', 'SELECT', pg_catalog.format('SELECT pgaa.note_first_lanes(%L)', members), NULL)
          WHERE pgaa.need_schema_lease() <> 0;
        PERFORM pgaa.note_first_lanes(members);
    END IF;
END
$function$;

-- Runs on all nodes. `holders` maps lanes to nodes, and `ceded` maps sequences to the index up to which those lanes are used. The
-- lock keeps the lock worker out until both are committed.
CREATE OR REPLACE FUNCTION pgaa.note_lanes(holders jsonb, ceded jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    LOCK pgaa.sequence_lane IN EXCLUSIVE MODE;
    INSERT INTO pgaa.sequence_account AS a (id, ceded) SELECT c.key::int8, c.value::int8 FROM pg_catalog.jsonb_each_text(ceded) AS c
        ON CONFLICT (id) DO UPDATE SET ceded = excluded.ceded WHERE a.ceded < excluded.ceded;
    UPDATE pgaa.sequence_lane AS l SET node = h.value::int8 FROM pg_catalog.jsonb_each_text(holders) AS h WHERE l.lane = h.key::int4;
END
$function$;

-- The lanes that this node should pass on: its own, and those of nodes that are no members. `ready` are the members that take writes.
CREATE OR REPLACE FUNCTION pgaa.lanes_to_pass(members int8[], ready int8[]) RETURNS jsonb
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN (SELECT pg_catalog.jsonb_object_agg(l.lane, d.node)
              FROM pgaa.sequence_lane AS l JOIN pgaa.due_lanes(ready) AS d ON d.lane = l.lane AND d.node <> l.node
             WHERE (l.node = pgaa.own_number() OR l.node <> ALL (members)) AND pgaa.own_number() = ANY (ready)
               AND ready <@ ARRAY(SELECT pgaa.member_numbers()));
END
$function$;

-- Computes the argument `ceded` of note_lanes(). The positions show how far a former member has used its lanes while it was cut off.
CREATE OR REPLACE FUNCTION pgaa.ceded_indexes(members int8[]) RETURNS jsonb LANGUAGE sql STABLE AS $function$
SELECT coalesce(pg_catalog.jsonb_object_agg(u.id, u.ceded), '{}')
  FROM (SELECT k.id, least(pg_catalog.max(k.ceded), 9223372036854775807) AS ceded
          FROM (SELECT a.id, a.ceded::numeric FROM pgaa.sequence_account AS a
                 UNION ALL
                SELECT h.id, pg_catalog.ceil((p.given::numeric - h.origin) / h.step)
                  FROM pgaa.shared_sequence AS h JOIN pgaa.sequence_position AS p ON p.sequence = h.sequence::oid
                 WHERE h.period = 0 AND p.first IS NOT NULL AND p.node <> ALL (members)) AS k
         WHERE k.ceded >= 0 GROUP BY k.id) AS u
$function$;

-- The agent calls it under the schema lease.
CREATE OR REPLACE FUNCTION pgaa.pass_lanes(members int8[], ready int8[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    holders jsonb := pgaa.lanes_to_pass(members, ready);
    ceded jsonb;
BEGIN
    IF holders IS NULL THEN
        RETURN;
    END IF;
    LOCK pgaa.sequence_lane IN EXCLUSIVE MODE;
    ceded := pgaa.ceded_indexes(members);
    PERFORM pgaa.record_change(current_user, '{}', 'SELECT', pg_catalog.format('SELECT pgaa.note_lanes(%L, %L)', holders, ceded), NULL)
      WHERE pgaa.need_schema_lease() <> 0;
    PERFORM pgaa.note_lanes(holders, ceded);
END
$function$;
