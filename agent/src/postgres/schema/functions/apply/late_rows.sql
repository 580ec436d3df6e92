-- Rows of this node that the author of a schema change didn't know.

-- The time of this node's latest commit that the author of the current transaction had applied; NULL in a stream without
-- marks. The module replaces this body.
CREATE OR REPLACE FUNCTION pgaa.seen_by_author() RETURNS timestamptz LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

-- On receivers, before a table is written anew: keeps in mind which rows of this node its author may not
-- have known as they are (see pgaa.schema_late_row).
CREATE OR REPLACE FUNCTION pgaa.keep_late_rows(name text, seen text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    -- The author has locked the table until its commit. Concurrent commits can take their times in another order than the WAL's.
    exact timestamptz := pgaa.seen_by_author();
    since timestamptz := coalesce(exact - interval '5 ms', seen::timestamptz - interval '1 s');
BEGIN
    INSERT INTO pgaa.schema_late_row (relation, key)
    SELECT k.relation, r.key
      FROM (SELECT c.oid AS relation, pg_catalog.pg_get_userbyid(c.relowner) AS owner,
                   pg_catalog.string_agg(pg_catalog.format('t.%I::text', a.attname), ', ' ORDER BY k.place) AS key
              FROM pg_catalog.pg_class AS c
              JOIN pg_catalog.pg_index AS x ON x.indrelid = c.oid AND x.indisprimary
             CROSS JOIN LATERAL pg_catalog.unnest(x.indkey) WITH ORDINALITY AS k(attnum, place)
              JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid AND a.attnum = k.attnum
             WHERE c.oid = pg_catalog.to_regclass(name) AND k.place <= x.indnkeyatts
             GROUP BY c.oid) AS k
     CROSS JOIN LATERAL pgaa.run_as(k.owner, NULL, pg_catalog.format(
               'SELECT ARRAY[%s] FROM ONLY %s AS t '
               'WHERE pg_catalog.pg_xact_commit_timestamp(t.xmin) >= ($1)[1]::timestamptz '
               'AND pg_catalog.pg_xact_commit_timestamp(t.xmin) IS DISTINCT FROM ($1)[2]::timestamptz '
               'AND (pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident = 0', k.key, name),
               ARRAY[since::text, exact::text], NULL, NULL) AS r(key);
END
$function$;

-- Writes the rows in pgaa.schema_late_row once more as they are, without triggers, so that they are the newest
-- everywhere. The agent calls it. Returns how many there were.
CREATE OR REPLACE FUNCTION pgaa.send_late_rows() RETURNS int8
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one record;
    sent int8 := 0;
BEGIN
    PERFORM pg_catalog.set_config('session_replication_role', 'replica', true);
    FOR one IN
        WITH late AS (DELETE FROM pgaa.schema_late_row AS l RETURNING l.relation, l.key)
        SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name, l.keys, l.count,
               pg_catalog.pg_get_userbyid(c.relowner) AS owner, k.width, k.same,
               (SELECT pg_catalog.quote_ident(a.attname)
                  FROM pg_catalog.pg_attribute AS a
                 WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
                   AND a.attidentity <> 'a' AND a.attgenerated = ''
                 ORDER BY a.attnum = ANY (k.columns), a.attnum LIMIT 1) AS any_column
          FROM (SELECT late.relation, pg_catalog.count(*), pg_catalog.array_agg(p.part ORDER BY late.key, p.place) AS keys
                  -- Each statement of a migration may have noted the same row.
                  FROM (SELECT DISTINCT * FROM late) AS late
                 CROSS JOIN LATERAL pg_catalog.unnest(late.key) WITH ORDINALITY AS p(part, place)
                 GROUP BY late.relation) AS l
          JOIN pg_catalog.pg_class AS c ON c.oid = l.relation
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
         CROSS JOIN LATERAL (
               SELECT x.indnkeyatts AS width, x.indkey::int2[] AS columns, pg_catalog.string_agg(pg_catalog.format(
                          't.%I = ($1)[w.i * %s + %s]::%s', a.attname, x.indnkeyatts, k.place,
                          pg_catalog.format_type(a.atttypid, a.atttypmod)), ' AND ') AS same
                 FROM pg_catalog.pg_index AS x
                CROSS JOIN LATERAL pg_catalog.unnest(x.indkey) WITH ORDINALITY AS k(attnum, place)
                 JOIN pg_catalog.pg_attribute AS a ON a.attrelid = x.indrelid AND a.attnum = k.attnum
                WHERE x.indrelid = c.oid AND x.indisprimary AND k.place <= x.indnkeyatts
                GROUP BY x.indexrelid) AS k
    LOOP
        CONTINUE WHEN one.any_column IS NULL;
        PERFORM FROM pgaa.run_as(one.owner, NULL, pg_catalog.format(
            'UPDATE ONLY %s AS t SET %s = t.%s FROM pg_catalog.generate_series(0, pg_catalog.cardinality($1) / %s - 1) '
            'AS w(i) WHERE %s RETURNING NULL::text[]', one.name, one.any_column, one.any_column, one.width, one.same),
            one.keys, NULL, NULL);
        sent := sent + one.count;
    END LOOP;
    RETURN sent;
END
$function$;

-- Since when the author of a change may have missed what other nodes have written: for each of their replication origins
-- here (0: this node), a time by that node's clock.
CREATE OR REPLACE FUNCTION pgaa.missed_since(change pgaa.schema_change, OUT origins text[], OUT times text[])
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT pg_catalog.array_agg(o.origin), pg_catalog.array_agg(coalesce(change.seen ->> o.node::text, '-infinity'))
  FROM (SELECT '0' AS origin, l.node FROM pgaa.local AS l
         UNION ALL
        SELECT r.roident::text, h.node
          FROM pgaa.heartbeat AS h
          -- pglogical_node_name() in agent/core/src/ids.rs
          JOIN pglogical.node AS n
            ON n.node_name = pg_catalog.concat('pgaa_', pg_catalog.lpad(pg_catalog.to_hex((
                   pg_catalog.concat('x', pg_catalog.left(h.node::text, 8))::bit(32)
                   # pg_catalog.concat('x', pg_catalog.left(h.epoch::text, 8))::bit(32))::int8), 8, '0'))
          JOIN pglogical.subscription AS s ON s.sub_origin = n.node_id
          JOIN pg_catalog.pg_replication_origin AS r ON r.roname = s.sub_slot_name
         WHERE h.node <> change.node) AS o
$function$;

-- Has the agents compare all rows of a table.
CREATE OR REPLACE FUNCTION pgaa.compare_whole(name text) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
INSERT INTO pgaa.schema_changed_table (relation, since)
SELECT c.oid, '-infinity' FROM pg_catalog.pg_class AS c WHERE c.oid = pg_catalog.to_regclass(name)
    ON CONFLICT ON CONSTRAINT schema_changed_table_pkey DO UPDATE SET since = excluded.since;
$function$;

-- Which tables another node has changed here, and since when it may have missed what was written to them.
CREATE OR REPLACE FUNCTION pgaa.note_changed_tables(relations oid[]) RETURNS void
    LANGUAGE plpgsql AS $function$
BEGIN
INSERT INTO pgaa.schema_changed_table AS known (relation, since)
SELECT c.oid, pg_catalog.current_setting('pgaa.seen')::timestamptz
  FROM pg_catalog.pg_class AS c
 WHERE c.oid = ANY (relations) AND c.relkind = 'r' AND c.relpersistence = 'p'
   -- Nothing was ever written to an empty one, and one that this transaction has created has no other rows.
   AND pg_catalog.pg_relation_size(c.oid) > 0
   AND NOT EXISTS (SELECT FROM pg_catalog.pg_type AS t
                    WHERE t.oid = c.reltype AND pg_catalog.age(t.xmin) <= 0)
    ON CONFLICT ON CONSTRAINT schema_changed_table_pkey DO UPDATE
       SET since = least(known.since, excluded.since), changed_at = pg_catalog.clock_timestamp();
END
$function$;
