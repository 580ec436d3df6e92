-- What the server module stores of conflicts: docs/design/conflicts.md

-- Runs in the transaction that applies the changes. `entries` is a JSON array (agent/module/src/apply/conflicts/entry.rs). Those
-- with a remote row are recorded; the others are only counted or queued.
CREATE OR REPLACE FUNCTION pgaa.record_conflicts(entries text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    WITH entry AS MATERIALIZED (
        SELECT e.*, CASE WHEN e.remote_tuple IS NOT NULL
                         THEN pg_catalog.nextval('pgaa.conflict_history_conflict_id_seq') END AS conflict_id,
               coalesce(e.schema, (pg_catalog.parse_ident(e.quoted))[1]) AS object_schema,
               coalesce(e."table", (pg_catalog.parse_ident(e.quoted))[2]) AS object_name
          FROM pg_catalog.json_to_recordset(entries::json) AS e(
               schema text, "table" text, index text, key text[], key_text text, kind text, resolution text,
               concurrent boolean, amount int8, origin int4, xid text, lsn pg_lsn, remote_us int8, remote_tuple json,
               local_origin int4, local_xid text, local_us int8, local_tuple json, older_row json, suspects json,
               merged json, quoted text, sqlstate text, message text, detail text)
    ), node AS (
        SELECT k.number, k.node, s.name
          FROM (SELECT o.number, o.node FROM pgaa.origin_node AS o UNION ALL SELECT 0, l.node FROM pgaa.local AS l) AS k
          LEFT JOIN pgaa.server AS s ON s.node = k.node
    ), recorded AS (
        INSERT INTO pgaa.conflict_history (
            conflict_id, local_conflict_xid, local_conflict_time, object_schema, object_name, object_index, object_key,
            remote_node, remote_node_name, remote_txid, remote_commit_time, remote_commit_lsn, conflict_type,
            conflict_resolution, local_tuple, remote_tuple, local_tuple_xmin, local_tuple_origin, local_tuple_origin_name,
            local_commit_time, concurrent, error_sqlstate, error_message, error_detail) OVERRIDING SYSTEM VALUE
        SELECT e.conflict_id, pg_catalog.pg_current_xact_id()::xid, pg_catalog.clock_timestamp(),
               e.object_schema, e.object_name, e.index, e.key_text,
               r.node, r.name, e.xid::xid, 'epoch'::timestamptz + e.remote_us * interval '1 microsecond', e.lsn, e.kind,
               e.resolution, e.local_tuple, e.remote_tuple, e.local_xid::xid, l.node, l.name,
               'epoch'::timestamptz + e.local_us * interval '1 microsecond', e.concurrent, e.sqlstate, e.message, nullif(e.detail, '')
          FROM entry AS e
          LEFT JOIN node AS r ON r.number = e.origin
          LEFT JOIN node AS l ON l.number = e.local_origin AND e.local_tuple IS NOT NULL
         WHERE e.conflict_id IS NOT NULL
    )
    INSERT INTO pgaa.conflict_inbox (entry, conflict_id, object_schema, object_name, object_key, origin, local_origin,
                                     conflict_type, conflict_resolution, concurrent, amount, suspects, older_row)
    SELECT 'changes', e.conflict_id, e.object_schema, e.object_name, e.key, e.origin, e.local_origin,
           e.kind, e.resolution, e.concurrent, coalesce(e.amount, 1), e.suspects, e.older_row
      FROM entry AS e WHERE e.merged IS NULL;
    PERFORM pgaa.note_contested(pg_catalog.json_agg(k.key), k.may_be_missing)
       FROM pg_catalog.json_to_recordset(entries::json) AS e(schema text, "table" text, key json, suspects json, merged json, is_insert boolean),
            LATERAL (SELECT pg_catalog.json_array_elements(e.suspects), true
                      UNION ALL
                     SELECT e.merged, e.is_insert WHERE e.merged IS NOT NULL
                      UNION ALL
                     SELECT pg_catalog.json_build_object('table', pg_catalog.quote_ident(e.schema) || '.' || pg_catalog.quote_ident(e."table"), 'key', e.key), false
                      WHERE e.key IS NOT NULL AND e."table" IS NOT NULL) AS k(key, may_be_missing)
      WHERE EXISTS (SELECT FROM pgaa.feed_slot) GROUP BY k.may_be_missing;
END
$function$;

-- Has the agent record these rows as skipped, and queue them. `suspects` is as for suspects_name.sql.
CREATE OR REPLACE FUNCTION pgaa.queue_rows(suspects text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    INSERT INTO pgaa.conflict_inbox (entry, suspects) VALUES ('skipped', queue_rows.suspects::json);
    PERFORM pgaa.note_contested(queue_rows.suspects::json, true);
END
$function$;

-- The last errors of this database's apply workers, as a JSON array (agent/module/src/apply/failure.rs). NULL without
-- a module that records conflicts.
CREATE OR REPLACE FUNCTION pgaa.apply_errors() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
