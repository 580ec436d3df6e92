-- What the server module needs for causal order and relays. docs/design/causal-order.md

-- The module takes marks out of the stream (agent/module/src/apply/order/receive.rs). Without the module there is no order,
-- and a relayed transaction would get the wrong author.
CREATE OR REPLACE FUNCTION pgaa.receive_mark() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF NEW.mark NOT LIKE '%;' THEN
        RAISE EXCEPTION 'a relayed transaction needs pgaa''s server module'
            USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'pgaa-agent status says how to load it.';
    END IF;
    RETURN NULL;
END
$function$;

-- This node, with the origin 0, and those that it subscribes to. `digits` stand for a node with one data epoch.
CREATE OR REPLACE FUNCTION pgaa.stream_nodes() RETURNS TABLE (digits text, origin oid, subscription name, created xid)
    LANGUAGE sql STABLE AS $function$
SELECT pg_catalog.substr(n.node_name::text, 6), coalesce(o.roident, 0), s.sub_name, o.xmin
  FROM pglogical.node AS n
  LEFT JOIN pglogical.subscription AS s ON s.sub_origin = n.node_id
  LEFT JOIN pg_catalog.pg_replication_origin AS o ON o.roname = s.sub_slot_name::text
 WHERE n.node_name::text ~ '^pgaa_[0-9a-f]{8}$'
   AND (o.roident IS NOT NULL OR n.node_id = (SELECT l.node_id FROM pglogical.local_node AS l))
$function$;

-- Four numbers for each of them: see Origin in agent/module/src/mesh/origins.rs. A worker also asks while it applies a row
-- as the table's owner.
CREATE OR REPLACE FUNCTION pgaa.stream_origins() RETURNS int8[]
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN ARRAY(
        SELECT pg_catalog.unnest(ARRAY[n.origin::int8, ('x' || n.digits)::bit(32)::int8,
                                       (r.subscription IS NOT NULL AND r.relay IS NULL AND NOT r.is_closed)::int4::int8,
                                       coalesce(n.created::text::int8, 0)])
          FROM pgaa.stream_nodes() AS n
          LEFT JOIN pgaa.stream_route AS r ON r.subscription = n.subscription);
END
$function$;

-- Has another reader consumed a part of this origin's stream? The module replaces this body (agent/module/src/apply/continuity/).
CREATE OR REPLACE FUNCTION pgaa.has_gap(origin oid) RETURNS boolean LANGUAGE plpgsql STRICT AS 'BEGIN RETURN false; END';

-- A subscription's connection string without the request that server modules up to version 5 have stored in it.
CREATE OR REPLACE FUNCTION pgaa.without_request(dsn text) RETURNS text LANGUAGE sql IMMUTABLE AS $function$
SELECT pg_catalog.regexp_replace(dsn, ' -c pgaa[.]stream=[0-9a-f,.]*''$', '''')
$function$;

-- Differs in a physical copy of this server: a promotion changes the timeline, and a base backup the times of the files.
CREATE OR REPLACE FUNCTION pgaa.server_identity() RETURNS text LANGUAGE sql AS $function$
SELECT pg_catalog.concat_ws(' ', pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8),
                            extract(epoch FROM (pg_catalog.pg_stat_file('PG_VERSION')).modification)::int8,
                            pg_catalog.current_setting('data_directory'))
$function$;

-- An apply worker calls it when it starts.
CREATE OR REPLACE FUNCTION pgaa.refuse_copy() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF EXISTS (SELECT FROM pglogical.subscription AS s JOIN pgaa.stream_nodes() AS n ON n.subscription = s.sub_name
                WHERE s.sub_id::text = pg_catalog.split_part(pg_catalog.current_setting('application_name'), ':', 2))
       AND EXISTS (SELECT FROM pgaa.local AS l WHERE l.server <> pgaa.server_identity()) THEN
        RAISE EXCEPTION 'this server is a copy of a node, and must not subscribe to the mesh'
            USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'If it is the node itself, start pgaa-agent beside it.';
    END IF;
END
$function$;
