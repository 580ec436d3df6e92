-- Late rows that were here before a statement, and make it fail. They are removed, and carried over like those that arrive after it.

-- The time of an origin's latest commit that the author of the current transaction had applied; NULL in a stream without
-- marks. The module replaces this body.
CREATE OR REPLACE FUNCTION pgaa.applied_by_author(origin oid) RETURNS timestamptz LANGUAGE plpgsql STRICT AS 'BEGIN RETURN NULL; END';

-- Moves the rows that satisfy a condition into pgaa.repairs. Returns whether there were any.
CREATE OR REPLACE FUNCTION pgaa.remove_rows(relation oid, reason text, condition text, a text[], b text[]) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    INSERT INTO pgaa.repairs (relation, key, rule, before)
    SELECT t.name, '{}', reason, pg_catalog.jsonb_object(t.names, r.texts)
      FROM (SELECT pgaa.name_of(c.oid) AS name, pg_catalog.pg_get_userbyid(c.relowner) AS owner, pg_catalog.array_agg(f.attname::text) AS names,
                   pg_catalog.string_agg(pg_catalog.format(
                       'CASE WHEN t.%1$I IS DISTINCT FROM NULL THEN pg_catalog.concat(t.%1$I) COLLATE "default" END', f.attname), ', ') AS texts
              FROM pg_catalog.pg_class AS c
              JOIN pg_catalog.pg_attribute AS f ON f.attrelid = c.oid AND f.attnum > 0 AND NOT f.attisdropped
             WHERE c.oid = remove_rows.relation AND c.relkind = 'r'
             GROUP BY c.oid) AS t
     CROSS JOIN LATERAL pgaa.run_as(t.owner, NULL, pg_catalog.format(
               'DELETE FROM ONLY %s AS t WHERE %s RETURNING ARRAY[%s]', t.name, condition, t.texts), a, b, '{}') AS r(texts);
    RETURN FOUND;
END
$function$;

-- Empties a table whose changes were not replicated. Its rows follow, or come when it is compared.
CREATE OR REPLACE FUNCTION pgaa.discard_rows(relation oid) RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pgaa.compare_whole(pgaa.name_of(relation));
    RETURN pgaa.remove_rows(relation, 'the table has got its first primary key', 'true', NULL, NULL);
END
$function$;

-- Removes rows of a table and its children after a statement has failed. Returns whether it may succeed now. Each call removes more:
--   1. the rows that the author had not applied;
--   2. those of earlier migrations, which hide when a row was written. Their return takes long, so only in small tables;
--   3. all, if the table `gets_key`: in earlier releases its updates and deletes stayed on their node.
CREATE OR REPLACE FUNCTION pgaa.remove_suspects(changed oid, change pgaa.schema_change, gets_key boolean) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    reason CONSTANT text := 'a schema change of another node excludes it';
    tables oid[] := pgaa.with_heirs(ARRAY[changed]);
    known record;
BEGIN
    SET LOCAL lock_timeout = '3s';
    EXECUTE pg_catalog.format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', changed::regclass);
    -- Without marks, the heartbeats that the author had are a lower bound.
    SELECT pg_catalog.array_agg(n.origin::text) AS origins,
           pg_catalog.array_agg(coalesce(pgaa.applied_by_author(n.origin),
                                         (change.seen ->> h.node::text)::timestamptz - interval '1 s', '-infinity')::text) AS times
      INTO known
      FROM pgaa.heartbeat AS h
      -- pglogical_node_name() in agent/core/src/ids.rs
      JOIN pgaa.stream_nodes() AS n ON ('x' || n.digits)::bit(32)
           = ('x' || pg_catalog.left(h.node::text, 8))::bit(32) # ('x' || pg_catalog.left(h.epoch::text, 8))::bit(32)
     WHERE h.node <> change.node;
    IF (SELECT pg_catalog.bool_or(pgaa.remove_rows(t.oid, reason,
                   'pg_catalog.pg_xact_commit_timestamp(t.xmin) > ($2)[pg_catalog.array_position($1, '
                   'pg_catalog.concat((pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident))]::timestamptz', known.origins, known.times))
          FROM pg_catalog.unnest(tables) AS t(oid)) THEN
        RETURN true;
    ELSIF (SELECT pg_catalog.bool_or(pgaa.remove_rows(t.oid, reason,
                      'coalesce(pg_catalog.pg_xact_commit_timestamp(t.xmin) = ANY ($1::timestamptz[]), pg_catalog.age(t.xmin) <= 0)',
                      ARRAY(SELECT pg_catalog.pg_xact_commit_timestamp(c.xmin)::text FROM pgaa.schema_change AS c
                             WHERE c.seen ? 'steps' AND pg_catalog.pg_xact_commit_timestamp(c.xmin) IS NOT NULL
                             UNION SELECT 'infinity'), NULL))
             FROM pg_catalog.unnest(tables) AS t(oid) WHERE pg_catalog.pg_relation_size(t.oid) < 50000000) THEN
        RETURN true;
    END IF;
    RETURN (SELECT pg_catalog.bool_or(pgaa.discard_rows(t.oid)) IS TRUE FROM pg_catalog.unnest(tables) AS t(oid)
             WHERE gets_key AND pgaa.key_index(t.oid) IS NULL);
END
$function$;

-- Inserts the rows behind this entry of pgaa.repairs again, the least suspect ones first. The author records an incident for
-- each that doesn't fit, when it gets that row. If the change names no steps, the rows wait here for people.
CREATE OR REPLACE FUNCTION pgaa.return_suspects(change pgaa.schema_change, has_run boolean, last_entry int8) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT r.id, r.relation, r.before, CASE WHEN has_run THEN pgaa.steps_of(change, r.relation) ELSE '[]' END AS steps
          FROM pgaa.repairs AS r
         WHERE r.id > last_entry AND r.rule = 'a schema change of another node excludes it' AND pg_catalog.age(r.xmin) <= 0
         ORDER BY r.id DESC
    LOOP
        BEGIN
            PERFORM pgaa.place_row(pg_catalog.to_regclass(one.relation), NULL, (pgaa.convert_row(one.steps, one.before, true)).fields, 'infinity');
            DELETE FROM pgaa.repairs AS r WHERE r.id = one.id;
        EXCEPTION WHEN integrity_constraint_violation OR data_exception OR raise_exception THEN
            UPDATE pgaa.repairs AS r SET rule = 'written before a schema change of another node, which it does not fit'
             WHERE r.id = one.id AND one.steps <> '[]';
        END;
    END LOOP;
END
$function$;
