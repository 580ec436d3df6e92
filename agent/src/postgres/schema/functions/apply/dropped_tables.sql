-- Rows of a dropped table may arrive in another one with its name.

-- The name and the primary key of ordinary tables: its types, and what reads it as text.
CREATE OR REPLACE FUNCTION pgaa.keys_of(relations oid[]) RETURNS TABLE (relation oid, name text, owner name, types text, key text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT c.oid, pg_catalog.format('%I.%I', n.nspname, c.relname), pg_catalog.pg_get_userbyid(c.relowner),
       pg_catalog.string_agg(a.atttypid::text, ' ' ORDER BY k.place),
       pg_catalog.string_agg(pg_catalog.format('t.%I::text', a.attname), ', ' ORDER BY k.place)
  FROM pg_catalog.pg_class AS c
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
  JOIN pg_catalog.pg_index AS x ON x.indrelid = c.oid AND x.indisprimary
 CROSS JOIN LATERAL pg_catalog.unnest(x.indkey) WITH ORDINALITY AS k(attnum, place)
  JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid AND a.attnum = k.attnum
 WHERE c.oid = ANY (relations) AND c.relkind = 'r' AND c.relpersistence = 'p' AND k.place <= x.indnkeyatts
 GROUP BY c.oid, n.nspname
$function$;

-- On receivers, before tables are dropped: keeps in mind which rows this node has written to them lately. Large tables
-- would take too long. Those that the author may not have known are kept as they are: he may have copied the others.
CREATE OR REPLACE FUNCTION pgaa.keep_dropped_rows(facts jsonb, seen text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    named oid[] := ARRAY(SELECT pgaa.resolve(facts, r.name)
                           FROM pg_catalog.jsonb_array_elements_text(facts -> 'relations') AS r(name));
    tables oid[] := ARRAY(
        SELECT c.oid FROM pg_catalog.pg_class AS c
         WHERE c.relkind = 'r' AND c.oid = ANY (named)
           AND pg_catalog.pg_relation_size(c.oid) BETWEEN 1 AND 1000000000
         ORDER BY c.oid);
    locked regclass;
BEGIN
    -- Whoever writes to them now has late rows.
    FOREACH locked IN ARRAY tables LOOP
        EXECUTE pg_catalog.format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE', locked);
    END LOOP;
    INSERT INTO pgaa.repairs (relation, key, rule, before)
    SELECT k.name, r.row[2:], 'a schema change of another node has dropped the table', r.row[1]::jsonb
      FROM pgaa.keys_of(tables) AS k
     CROSS JOIN LATERAL pgaa.run_as(k.owner, NULL, pg_catalog.format(
               'SELECT ARRAY[pg_catalog.row_to_json(t.*)::text, %s] FROM ONLY %s AS t '
               'WHERE pg_catalog.pg_xact_commit_timestamp(t.xmin) >= ($1)[1]::timestamptz - interval ''1 s'' '
               'AND (pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident = 0 LIMIT 10000', k.key, k.name),
               ARRAY[seen], NULL, NULL) AS r(row);
    DELETE FROM pgaa.schema_dropped_row AS d WHERE d.dropped_at < pg_catalog.now() - interval '1 day';
    INSERT INTO pgaa.schema_dropped_row (name, types, key)
    SELECT k.name, k.types, r.key
      FROM pgaa.keys_of(ARRAY(
               SELECT t.oid FROM pg_catalog.unnest(tables) AS t(oid)
                WHERE pg_catalog.pg_relation_size(t.oid) <= 10000000)) AS k
     CROSS JOIN LATERAL pgaa.run_as(k.owner, NULL, pg_catalog.format(
               'SELECT ARRAY[%s] FROM ONLY %s AS t '
               'WHERE pg_catalog.pg_xact_commit_timestamp(t.xmin) >= pg_catalog.now() - interval ''1 h'' '
               'AND (pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident = 0 LIMIT ($1)[1]::int4', k.key, k.name),
               ARRAY['10000'], NULL, NULL) AS r(key);
END
$function$;

-- Queues them for comparison as rows that this node has deleted, when another table has got the name.
CREATE OR REPLACE FUNCTION pgaa.queue_dropped_rows(relations oid[]) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
WITH dropped AS (
    DELETE FROM pgaa.schema_dropped_row AS d USING pgaa.keys_of(relations) AS k
     WHERE d.name = k.name AND d.types = k.types
    RETURNING d.name, d.key, d.dropped_at
)
INSERT INTO pgaa.suspects AS s (relation, digest, key, cut, named_by, named_at, deleted_at)
SELECT d.name, pg_catalog.md5(pg_catalog.to_jsonb(d.key)::text || 'false')::uuid, d.key, false, 'schema',
       pg_catalog.clock_timestamp(), pg_catalog.max(d.dropped_at)
  FROM dropped AS d
 GROUP BY d.name, d.key
    ON CONFLICT (relation, digest) DO UPDATE SET deleted_at = greatest(s.deleted_at, excluded.deleted_at);
$function$;
