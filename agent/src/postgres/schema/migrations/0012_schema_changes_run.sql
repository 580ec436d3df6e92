-- Migration 12: schema changes of other nodes are run here. Runs once, in a transaction.
--
-- A trigger runs each statement when its row arrives. The agent does what is left: it sends late rows once more,
-- queues rows for comparison, and creates indexes beside the streams.

-- Rows of this node that a statement of another node has written anew, although its author did not know
-- their last change yet. That change would lose against the author's time, so the agent sends these rows
-- once more, as they are here.
CREATE TABLE pgaa.schema_late_row (
    relation oid NOT NULL,
    key text[] NOT NULL
);

-- Which tables have changed here by a statement of another node, until rows that were written meanwhile
-- are queued for comparison. `since` is the time, by this node's clock, after which the author may have
-- missed what was written here.
CREATE TABLE pgaa.schema_changed_table (
    relation oid PRIMARY KEY,
    since timestamptz NOT NULL,
    changed_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp()
);

-- On receivers, before a table is written anew: keeps in mind which rows of this node its author may not
-- have known as they are (see pgaa.schema_late_row).
CREATE FUNCTION pgaa.keep_late_rows(name text, seen text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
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
               'WHERE pg_catalog.pg_xact_commit_timestamp(t.xmin) >= ($1)[1]::timestamptz - interval ''1 s'' '
               'AND (pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident = 0', k.key, name),
               ARRAY[seen], NULL, NULL) AS r(key);
END
$function$;

-- Writes the rows in pgaa.schema_late_row once more as they are, without triggers, so that they are the newest
-- everywhere. The agent calls it. Returns how many there were.
CREATE FUNCTION pgaa.send_late_rows() RETURNS int8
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
                  FROM late CROSS JOIN LATERAL pg_catalog.unnest(late.key) WITH ORDINALITY AS p(part, place)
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
CREATE FUNCTION pgaa.missed_since(change pgaa.schema_change, OUT origins text[], OUT times text[])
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

-- On receivers: rows that its author didn't know keep a schema change from being here. Takes all such rows away, and
-- keeps them in pgaa.repairs: nothing tells which of them don't fit. Where there was no primary key, updates and deletes
-- of other nodes have not come here. If there is one now (`keyed_now`), the table is emptied, and its rows come from the
-- others when it is compared; else nothing is removed. Returns whether it may work now.
CREATE FUNCTION pgaa.make_way(name text, change pgaa.schema_change, keyed_now boolean) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    changed oid := pg_catalog.to_regclass(name);
    owner name := (SELECT pg_catalog.pg_get_userbyid(c.relowner) FROM pg_catalog.pg_class AS c WHERE c.oid = changed);
    keyed boolean := EXISTS (SELECT FROM pg_catalog.pg_index AS x WHERE x.indrelid = changed AND x.indisprimary)
        OR EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = changed AND c.relkind = 'm');
    missed record := pgaa.missed_since(change);
    removed int8;
    part text;
    made bool := false;
BEGIN
    FOR part IN
        SELECT pg_catalog.format('%I.%I', n.nspname, c.relname)
          FROM pg_catalog.pg_partition_tree(changed) AS p
          JOIN pg_catalog.pg_class AS c ON c.oid = p.relid AND c.oid <> changed
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
         WHERE p.isleaf
         ORDER BY c.oid
    LOOP
        made := pgaa.make_way(part, change, keyed_now) OR made;
    END LOOP;
    IF made THEN
        RETURN true;
    ELSIF changed IS NULL OR NOT keyed AND NOT keyed_now THEN
        RETURN false;
    ELSIF EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = changed AND c.relkind = 'm') THEN
        PERFORM FROM pgaa.run_as(owner, NULL, 'REFRESH MATERIALIZED VIEW ' || name, NULL, NULL, NULL);
        RETURN true;
    END IF;
    INSERT INTO pgaa.repairs (relation, key, rule, before)
    SELECT name, coalesce(r.row[2]::text[], '{}'),
           CASE WHEN keyed THEN 'a schema change of another node excludes it'
                ELSE 'the table has got its first primary key' END, r.row[1]::jsonb
      FROM pgaa.run_as(owner, NULL, pg_catalog.format(
               'DELETE FROM ONLY %s AS t WHERE $3 IS NULL OR EXISTS ('
               'SELECT FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($2)) AS m(origin, since) '
               'WHERE m.origin::oid = (pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident '
               'AND pg_catalog.pg_xact_commit_timestamp(t.xmin) >= m.since::timestamptz - interval ''1 s'') '
               'RETURNING ARRAY[pg_catalog.row_to_json(t.*)::text, NULL]', name),
               missed.origins, missed.times, CASE WHEN keyed THEN '{}'::text[] END) AS r(row);
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF NOT keyed THEN
        INSERT INTO pgaa.schema_changed_table (relation, since) VALUES (changed, '-infinity')
            ON CONFLICT ON CONSTRAINT schema_changed_table_pkey DO UPDATE SET since = excluded.since;
    END IF;
    RETURN removed > 0;
END
$function$;

-- The row may belong to another partition now, or a partitioned table has replaced its table. Puts it into its partition. The
-- other nodes have it where it was written: see put_back().
CREATE FUNCTION pgaa.put_into_partition(part text, kept text) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    placed text[];
BEGIN
    SELECT r.row INTO placed
      FROM (SELECT c.oid, pg_catalog.pg_get_userbyid(c.relowner) AS owner, c.oid::regclass::text AS name,
                   pg_catalog.string_agg(pg_catalog.quote_ident(a.attname), ', ') AS columns
              FROM pg_catalog.pg_class AS c
              JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid
             WHERE c.oid = pg_catalog.pg_partition_root(pg_catalog.to_regclass(part)) AND c.relkind = 'p'
               AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
             GROUP BY c.oid) AS whole
     CROSS JOIN LATERAL (SELECT p.relid FROM pg_catalog.pg_partition_tree(pg_catalog.to_regclass(part)) AS p
                          WHERE p.isleaf LIMIT 1) AS leaf
     CROSS JOIN LATERAL pgaa.keys_of(ARRAY[leaf.relid::oid]) AS k
     CROSS JOIN LATERAL pgaa.run_as(whole.owner, NULL, pg_catalog.format(
               'INSERT INTO %1$s AS t (%2$s) OVERRIDING SYSTEM VALUE SELECT %2$s '
               'FROM pg_catalog.jsonb_populate_record(NULL::%1$s, ($1)[1]::jsonb) '
               'RETURNING ARRAY[t.tableoid::regclass::text, %3$s]', whole.name, whole.columns, k.key),
               ARRAY[kept], NULL, NULL) AS r(row);
    INSERT INTO pgaa.suspects AS s (relation, digest, key, cut, named_by, named_at, deleted_at)
    SELECT p.name, pg_catalog.md5(pg_catalog.to_jsonb(placed[2:])::text || 'false')::uuid, placed[2:], false, 'schema',
           pg_catalog.clock_timestamp(), p.deleted_at
      FROM (VALUES (part, pg_catalog.clock_timestamp()), (placed[1], NULL)) AS p(name, deleted_at)
     WHERE placed IS NOT NULL
       AND EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = pg_catalog.to_regclass(p.name) AND c.relkind = 'r')
        ON CONFLICT (relation, digest) DO UPDATE SET deleted_at = greatest(s.deleted_at, excluded.deleted_at);
    RETURN placed IS NOT NULL;
EXCEPTION WHEN integrity_constraint_violation OR data_exception THEN
    RETURN false;
END
$function$;

-- Puts those of them back that fit after all, at the end of the change.
CREATE FUNCTION pgaa.put_back() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT r.id, r.relation, r.before::text AS before, t.owner, pg_catalog.format(
                   'INSERT INTO %1$s (%2$s) OVERRIDING SYSTEM VALUE SELECT %2$s '
                   'FROM pg_catalog.jsonb_populate_record(NULL::%1$s, ($1)[1]::jsonb)', r.relation, t.columns) AS statement
          FROM pgaa.repairs AS r
         CROSS JOIN LATERAL (
                     SELECT pg_catalog.pg_get_userbyid(c.relowner) AS owner,
                            pg_catalog.string_agg(pg_catalog.quote_ident(a.attname), ', ') AS columns
                       FROM pg_catalog.pg_class AS c
                       JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid
                      WHERE c.oid = pg_catalog.to_regclass(r.relation) AND c.relkind = 'r'
                        AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
                      GROUP BY c.oid) AS t
         WHERE pg_catalog.age(r.xmin) <= 0 AND r.rule = 'a schema change of another node excludes it'
         ORDER BY r.id
    LOOP
        BEGIN
            PERFORM FROM pgaa.run_as(one.owner, NULL, one.statement || ' RETURNING NULL::text[]',
                                     ARRAY[one.before], NULL, NULL);
            DELETE FROM pgaa.repairs AS r WHERE r.id = one.id;
        EXCEPTION WHEN integrity_constraint_violation OR data_exception THEN
            IF pgaa.put_into_partition(one.relation, one.before) THEN
                DELETE FROM pgaa.repairs AS r WHERE r.id = one.id;
            END IF;
        END;
    END LOOP;
END
$function$;

-- Statements that the agent runs here beside the streams: CREATE INDEX CONCURRENTLY, and constraints that rows of a
-- table without a primary key don't satisfy. `known`: the invalid ones
-- that there were before. `problem` says why the last attempt failed.
CREATE TABLE pgaa.schema_index (
    node uuid,
    number int8,
    known oid[],
    problem text,
    PRIMARY KEY (node, number)
);

-- The names of tables before some were renamed. Rows that were written before arrive under these names.
CREATE TABLE pgaa.former_table (
    name text PRIMARY KEY,
    relation oid NOT NULL,
    noted_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp()
);
CREATE FUNCTION pgaa.keep_table_names(renaming text) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
DELETE FROM pgaa.former_table AS f WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = f.relation);
INSERT INTO pgaa.former_table AS f (name, relation)
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname), c.oid
  FROM pg_catalog.pg_class AS c
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 WHERE c.relkind = 'r' AND c.relpersistence = 'p'
   AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'pgaa', 'pglogical')
    ON CONFLICT (name) DO UPDATE SET relation = excluded.relation, noted_at = excluded.noted_at
 WHERE f.relation <> excluded.relation
    OR pg_catalog.strpos(renaming, pg_catalog.regexp_replace(excluded.name, '^.*[.]', '')) > 0;
$function$;

-- Had a table this name lately?
CREATE FUNCTION pgaa.has_former_name(name name) RETURNS boolean
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pgaa.schema_change AS s
                    WHERE pgaa.frees_names(s.tag, s.statement) AND s.changed_at > pg_catalog.now() - interval '1 day'
                      AND (s.tag IN ('DROP SCHEMA', 'DROP OWNED', 'DROP EXTENSION')
                           OR pg_catalog.strpos(pg_catalog.lower(s.statement), pg_catalog.lower(name)) > 0));
END
$function$;

-- New tables with a name that another one had lately are compared as a whole: what was written to that one may still
-- arrive, and meets the new one.
CREATE FUNCTION pgaa.note_reused_names(tag text, relations oid[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
INSERT INTO pgaa.schema_changed_table (relation, since)
SELECT c.oid, '-infinity'
  FROM pg_catalog.pg_class AS c
  JOIN pg_catalog.pg_type AS t ON t.oid = c.reltype AND pg_catalog.age(t.xmin) <= 0
 WHERE c.oid = ANY (relations) AND c.relkind = 'r' AND c.relpersistence = 'p'
   AND pgaa.has_former_name(c.relname)
    ON CONFLICT ON CONSTRAINT schema_changed_table_pkey DO UPDATE SET since = excluded.since;
-- One that is renamed replaces the old one, and what was written to that late belongs to it.
IF FOUND AND tag !~ '^ALTER' THEN
    PERFORM pgaa.queue_dropped_rows(relations);
END IF;
END
$function$;

-- Rows that this node had written to tables which another node has dropped or renamed. They may still arrive elsewhere,
-- where another table has the name by then.
CREATE TABLE pgaa.schema_dropped_row (
    name text NOT NULL,
    -- Of the primary key.
    types text NOT NULL,
    key text[] NOT NULL,
    dropped_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp()
);

-- The name and the primary key of ordinary tables: its types, and what reads it as text.
CREATE FUNCTION pgaa.keys_of(relations oid[]) RETURNS TABLE (relation oid, name text, owner name, types text, key text)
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
CREATE FUNCTION pgaa.keep_dropped_rows(change pgaa.schema_change, seen text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    between text := '[^[:alnum:]_$]+';
    named name[] := pg_catalog.regexp_split_to_array(
        pg_catalog.concat_ws(' ', change.statement, pg_catalog.lower(change.statement)), between);
    schemas name[] := named || change.author || pg_catalog.regexp_split_to_array(
        pg_catalog.array_to_string(change.settings, ' '), between)::name[];
    tables oid[] := ARRAY(
        SELECT c.oid FROM pg_catalog.pg_class AS c
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace AND n.nspname = ANY (schemas)
         WHERE c.relkind = 'r' AND c.relname = ANY (named)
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
CREATE FUNCTION pgaa.queue_dropped_rows(relations oid[]) RETURNS void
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

-- A statement of another node as this one has to run it. What it drops may be missing here: an invalid index, say.
-- Which values a sequence gives is every node's own business: what a statement says of that is left out.
CREATE FUNCTION pgaa.change_for_this_node(tag text, statement text) RETURNS text
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
AS $function$
DECLARE
    of_range text := '(restart|set[[:space:]]+(start|minvalue|maxvalue))([[:space:]]+with)?([[:space:]]+[-0-9]+)?'
        '|set[[:space:]]+no[[:space:]]+(min|max)value';
    altered text := '[[:<:]]alter[[:space:]]+(?:column[[:space:]]+)?(?!(?:table|column)[[:space:]])(?:"[^"]+"|[^[:space:],;"]+)';
    -- What else may be set of an identity column.
    other text := '(?:[[:space:]]+set[[:space:]]+(?:generated[[:space:]]+(?:always|by[[:space:]]+default)'
        '|(?:increment|cache)(?:[[:space:]]+by)?[[:space:]]+[-0-9]+|(?:no[[:space:]]+)?cycle))*';
    changed text;
BEGIN
    IF tag ~ '^DROP ' AND tag <> 'DROP OWNED' THEN
        RETURN pg_catalog.regexp_replace(statement,
            '([[:<:]]' || pg_catalog.replace(tag, ' ', '[[:space:]]+') || ')[[:space:]]+(?![[:space:]]|if[[:space:]])',
            '\1 IF EXISTS ', 'i');
    ELSIF tag = 'ALTER TABLE' THEN
        statement := pg_catalog.regexp_replace(statement,
            '([[:<:]]drop[[:space:]]+(constraint|column))[[:space:]]+(?![[:space:]]|if[[:space:]])', '\1 IF EXISTS ', 'gi');
        LOOP
            changed := pg_catalog.regexp_replace(statement,
                '(' || altered || other || ')([[:space:]]+(' || of_range || '))+', '\1', 'gi');
            EXIT WHEN changed = statement;
            -- Something has to stay that may be done to a column.
            statement := pg_catalog.regexp_replace(changed,
                '(' || altered || ')(?=[[:space:]]*(,|;|$))', '\1 SET STATISTICS -1', 'gi');
        END LOOP;
        RETURN statement;
    ELSIF tag <> 'ALTER SEQUENCE' OR statement !~* '[[:<:]](restart|start|minvalue|maxvalue|as)[[:>:]]'
          OR statement ~* '[[:<:]](rename|owner)[[:space:]]+to[[:>:]]|[[:<:]]set[[:space:]]+(schema|(un)?logged)[[:>:]]' THEN
        RETURN statement;
    END IF;
    -- The names of the sequence and of its column stay as they are.
    statement := pg_catalog.rtrim(pg_catalog.regexp_replace(statement,
        '(^[[:space:]]*alter[[:space:]]+sequence[[:space:]]+(?:if[[:space:]]+exists[[:space:]]+)?[^[:space:]]+'
        '|[[:<:]]owned[[:space:]]+by[[:space:]]+[^[:space:]]+)|[[:<:]](restart|start|minvalue|maxvalue)([[:space:]]+with)?([[:space:]]+[-0-9]+)?'
        '|[[:<:]]no[[:space:]]+(min|max)value', '\1 ', 'gi'), '; ' || pg_catalog.chr(10));
    RETURN statement
        || CASE WHEN statement ~* '[[:<:]]cycle[[:>:]]' THEN '' ELSE ' NO CYCLE' END;
END
$function$;
CREATE FUNCTION pgaa.for_this_node(tag text, statement text, escapes boolean) RETURNS text
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    -- Others stay as they are, and may be long: rows, for example.
    IF tag !~ '^(ALTER|DROP) ' OR tag = 'ALTER TABLE' AND statement !~* 'drop|start|value' THEN
        RETURN statement;
    END IF;
    RETURN (SELECT pgaa.unmask(pgaa.change_for_this_node(tag, m.masked), m.parts) FROM pgaa.mask(statement, escapes) AS m);
END
$function$;

-- Is this statement about a sequence that has no range of this node? Then it is the same on all nodes.
CREATE FUNCTION pgaa.alters_plain_sequence(statement text, path text, role text) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    altered oid := pgaa.relation_in(path, role, (pg_catalog.regexp_match(statement,
        '^[[:space:]]*alter[[:space:]]+sequence[[:space:]]+(?:if[[:space:]]+exists[[:space:]]+)?'
        '((?:[[:alnum:]_$.]|"[^"]*")+)', 'i'))[1]);
BEGIN
    RETURN EXISTS (
        SELECT FROM pg_catalog.pg_sequence AS q
         WHERE q.seqrelid = altered
           AND greatest(q.seqmax, 0) - greatest(q.seqmin, 0) NOT IN (254, 16777214, 70368744177662));
END
$function$;

-- Fills materialized views that a statement reads. REFRESH stays on the node where it was run, and may never have
-- been run here.
CREATE FUNCTION pgaa.fill_views(statement text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    empty record;
BEGIN
    FOR empty IN
        SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name, pg_catalog.pg_get_userbyid(c.relowner) AS owner
          FROM pg_catalog.pg_class AS c
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
         WHERE c.relkind = 'm' AND NOT c.relispopulated
           AND pg_catalog.strpos(pg_catalog.lower(statement), pg_catalog.lower(c.relname)) > 0
         ORDER BY c.oid
    LOOP
        PERFORM FROM pgaa.run_as(empty.owner, NULL, 'REFRESH MATERIALIZED VIEW ' || empty.name, NULL, NULL, NULL);
    END LOOP;
END
$function$;

-- Rows of a table without a primary key may keep a constraint or a partition from being here, and the agent tries again
-- later. Is this statement about such a table?
CREATE FUNCTION pgaa.concerns_failed_one(next text) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT EXISTS (
    SELECT FROM pgaa.schema_index AS i
      JOIN pgaa.schema_change AS c ON c.node = i.node AND c.number = i.number
     CROSS JOIN LATERAL pg_catalog.regexp_matches(c.statement, pg_catalog.replace(
               '[[:<:]](?:table|on)#(?:if#exists#)?(?:only#)?(?:"?[^" .(]+"?[.])?"?([^" .(;]+)', '#', '[[:space:]]+'), 'i') AS m(found)
     WHERE i.problem IS NOT NULL AND pg_catalog.strpos(pg_catalog.lower(next), pg_catalog.lower(m.found[1])) > 0)
$function$;

-- What is dropped or detached elsewhere is not tried again here. Returns whether there was such a statement.
CREATE FUNCTION pgaa.forget_failed_ones(next text) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    DELETE FROM pgaa.schema_index AS i
     USING pgaa.schema_change AS c, pg_catalog.regexp_matches(next, pg_catalog.replace(
               '[[:<:]](?:drop#constraint|drop#domain|drop#type|detach#partition)#(?:if#exists#)?((?:[^" ;,]|"[^"]*")+)',
               '#', '[[:space:]]+'), 'gi') AS m(found)
     WHERE i.problem IS NOT NULL AND c.node = i.node AND c.number = i.number
       AND (c.statement ~* pg_catalog.concat('[[:<:]](constraint|to|domain|attach[[:space:]]+partition)[[:space:]]+',
                pg_catalog.regexp_replace(m.found[1], '[^[:alnum:]_]', '.', 'g'), '($|[^[:alnum:]_])')
            -- PostgreSQL has named the constraint.
            OR i.problem ~ pg_catalog.concat('(constraint|index) "', pg_catalog.btrim(m.found[1], '"'), '"'));
    RETURN FOUND;
END
$function$;

-- DROP OWNED without the roles that are not here any more; NULL if none is left.
CREATE FUNCTION pgaa.drop_owned_here(statement text) RETURNS text LANGUAGE plpgsql STABLE AS $function$
DECLARE
    parts text[] := pg_catalog.regexp_match(statement, '[[:<:]]owned[[:space:]]+by[[:space:]]+(.*?)([[:space:]]+(?:cascade|restrict))?[[:space:];]*$', 'i');
BEGIN
    RETURN (SELECT pg_catalog.concat('DROP OWNED BY ', pg_catalog.string_agg(m.name[1], ', '), parts[2])
              FROM pg_catalog.regexp_matches(parts[1], '("(?:[^"]|"")*"|[^[:space:],"]+)', 'g') AS m(name)
             WHERE pg_catalog.lower(m.name[1]) IN ('current_user', 'current_role') OR pg_catalog.to_regrole(m.name[1]) IS NOT NULL
            HAVING pg_catalog.count(*) > 0);
END
$function$;

-- A role was dropped on one node, and another one did not know that yet when it ran this statement as the role, or named the
-- role in it. Creates such roles again, without LOGIN. `error` names one. Returns whether there were any.
CREATE FUNCTION pgaa.revive_roles(change pgaa.schema_change, error text) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    name text;
    revived boolean := false;
BEGIN
    FOR name IN
        SELECT e.name FROM pgaa.role_ends() AS e
         WHERE pg_catalog.strpos(error, e.name) > 0
           AND (e.name = change.author OR pg_catalog.strpos(change.statement, e.name) > 0)
           AND NOT EXISTS (SELECT FROM pg_catalog.pg_roles AS r WHERE r.rolname = e.name)
    LOOP
        EXECUTE pg_catalog.format('CREATE ROLE %I', name);
        revived := true;
    END LOOP;
    RETURN revived;
END
$function$;

-- On receivers: runs a statement of another node.
CREATE FUNCTION pgaa.run_statement(change pgaa.schema_change, seen text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    path text;
    setting text;
    widening text;
    renamed text;
    one text;
    plain boolean := false;
BEGIN
    IF change.tag = 'DELETE' THEN
        PERFORM pgaa.make_way(change.rewritten[1], change, true);
        RETURN;
    ELSIF change.tag = 'DROP OWNED' THEN
        change.statement := pgaa.drop_owned_here(change.statement);
        IF change.statement IS NULL THEN
            RETURN;
        END IF;
    ELSIF change.tag = 'DROP INDEX' THEN
        -- One that could not be created is not wanted any more.
        DELETE FROM pgaa.schema_index AS i
         USING pgaa.schema_change AS c, pg_catalog.regexp_split_to_table(change.statement, '[^[:alnum:]_]+') AS w(word)
         WHERE i.problem IS NOT NULL AND c.node = i.node AND c.number = i.number
           AND w.word !~* '^(drop|index|if|exists|cascade|restrict|public|)$'
           AND c.statement ~* ('^[^(]*index[^(]*[[:<:]]' || w.word || '[[:>:]][^(]*[[:<:]]on[[:>:]]');
    END IF;
    IF change.tag IN ('ALTER TABLE', 'DROP DOMAIN', 'DROP TYPE') AND pgaa.forget_failed_ones(change.statement)
       AND change.statement ~* '[[:<:]]detach[[:>:]]' THEN
        RETURN;
    END IF;
    IF (change.tag IN ('DROP INDEX', 'ALTER INDEX') OR change.statement ~* '[[:<:]]using[[:space:]]+index[[:>:]]'
        -- They are created by the names of their table and columns.
        OR change.tag IN ('ALTER TABLE', 'ALTER SCHEMA') AND change.statement ~* '[[:<:]](rename|set[[:space:]]+schema)[[:>:]]')
       AND EXISTS (SELECT FROM pgaa.schema_index AS i WHERE i.problem IS NULL) THEN
        RAISE EXCEPTION 'indexes that were created before are not ready yet'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    IF change.tag = 'CREATE INDEX' AND change.statement ~* '^[^(''"]*[[:<:]]concurrently[[:>:]]' THEN
        INSERT INTO pgaa.schema_index (node, number) VALUES (change.node, change.number);
        RETURN;
    END IF;
    IF change.tag = 'ALTER TABLE' AND pgaa.renames_tables(change.tag, change.statement) THEN
        renamed := pgaa.table_of(change);
    END IF;
    PERFORM pg_catalog.set_config('lock_timeout', '3s', true);
    IF change.tag = 'DROP TABLE' THEN
        PERFORM pgaa.keep_dropped_rows(change, seen);
    END IF;
    IF change.tag = 'CREATE MATERIALIZED VIEW' THEN
        PERFORM pgaa.fill_views(change.statement);
    END IF;
    -- Whoever writes to them now has late rows.
    FOREACH one IN ARRAY pg_catalog.array_remove(change.rewritten || renamed, NULL) LOOP
        CONTINUE WHEN change.tag = 'DROP TABLE' OR NOT EXISTS (
            SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = pg_catalog.to_regclass(one) AND c.relkind = 'r');
        PERFORM pg_catalog.set_config('lock_timeout', '3s', true);
        EXECUTE pg_catalog.format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE', pg_catalog.to_regclass(one));
        -- This resets all settings at its end.
        PERFORM pgaa.keep_late_rows(one, seen);
    END LOOP;
    IF pgaa.renames_tables(change.tag, change.statement) THEN
        PERFORM pgaa.keep_table_names(change.statement);
    END IF;
    IF renamed IS NOT NULL THEN
        -- They arrive elsewhere under the old name.
        INSERT INTO pgaa.schema_dropped_row (name, types, key)
        SELECT k.name, k.types, l.key
          FROM pgaa.keys_of(ARRAY[pg_catalog.to_regclass(renamed)::oid]) AS k
          JOIN pgaa.schema_late_row AS l ON l.relation = k.relation;
    END IF;
    FOREACH setting IN ARRAY change.settings LOOP
        IF pg_catalog.starts_with(setting, 'search_path=') THEN
            path := pg_catalog.substr(setting, 13);
        ELSIF pg_catalog.current_setting(pg_catalog.split_part(setting, '=', 1))
              <> pg_catalog.substr(setting, pg_catalog.strpos(setting, '=') + 1) THEN
            PERFORM pg_catalog.set_config(pg_catalog.split_part(setting, '=', 1),
                pg_catalog.substr(setting, pg_catalog.strpos(setting, '=') + 1), true);
        END IF;
    END LOOP;
    IF change.tag IN ('ALTER TABLE', 'ALTER SEQUENCE') THEN
        plain := change.tag = 'ALTER SEQUENCE' AND pgaa.alters_plain_sequence(change.statement, path, change.author);
        FOR widening IN
            SELECT w.* FROM pgaa.widening_of(change.statement, path, change.author) AS w
             WHERE change.statement ~* '[[:<:]](type|as)[[:>:]]'
        LOOP
            EXECUTE widening;
        END LOOP;
    END IF;
    -- Its author had them checked, perhaps against his temporary tables.
    PERFORM pg_catalog.set_config('check_function_bodies', 'off', true);
    -- Behind a session that holds the table for long all others would queue. The apply worker tries again, and
    -- lets them through in between.
    PERFORM pg_catalog.set_config('lock_timeout', '3s', true);
    PERFORM pg_catalog.set_config('pgaa.author', change.ordinal::text, true);
    PERFORM pg_catalog.set_config('pgaa.seen', seen, true);
    PERFORM FROM pgaa.run_as(
        change.author, path,
        CASE WHEN plain THEN change.statement ELSE pgaa.for_this_node(
            change.tag, change.statement, 'standard_conforming_strings=off' = ANY (change.settings)) END, NULL, NULL, NULL);
    PERFORM pg_catalog.set_config('pgaa.author', '', true);
    IF change.tag = 'DROP TABLE' THEN
        -- Partitions that could not be attached here.
        PERFORM pgaa.run_as(change.author, NULL, 'DROP TABLE ' || r.name, NULL, NULL, NULL)
           FROM pg_catalog.unnest(change.rewritten) AS r(name)
          WHERE pg_catalog.to_regclass(r.name) IS NOT NULL;
        -- Of tables that are only called like those.
        DELETE FROM pgaa.repairs AS r
         WHERE pg_catalog.age(r.xmin) <= 0 AND r.rule ~ 'has dropped the table' AND pg_catalog.to_regclass(r.relation) IS NOT NULL;
    END IF;
    IF pgaa.renames_tables(change.tag, change.statement) THEN
        PERFORM pgaa.rename_suspects();
        -- A partitioned table may have replaced one that this transaction has dropped, and gets its late rows.
        DELETE FROM pgaa.repairs AS r
         USING pg_catalog.pg_class AS c
         WHERE pg_catalog.age(r.xmin) <= 0 AND r.rule ~ 'has dropped the table'
           AND c.oid = pg_catalog.to_regclass(r.relation) AND c.relkind = 'p'
           AND pgaa.put_into_partition(r.relation, r.before::text);
    END IF;
    IF change.tag = 'CREATE SCHEMA' OR change.statement ~* '[[:<:]]owner[[:space:]]+to[[:>:]]' THEN
        PERFORM pgaa.note_owners(ARRAY(SELECT c.object FROM pgaa.changed_owners() AS c
                                        WHERE pg_catalog.age(c.changed_by) <= 0));
    END IF;
END
$function$;

-- The table that a statement changes or indexes.
CREATE FUNCTION pgaa.table_of(change pgaa.schema_change) RETURNS text LANGUAGE plpgsql AS $function$
DECLARE
    name text := (pg_catalog.regexp_match(change.statement, pg_catalog.replace(
        '[[:<:]](?:table|on)#(?:if#exists#)?(?:only#)?((?:[[:alnum:]_$.]|"[^"]*")+)', '#', '[[:space:]]+'), 'i'))[1];
    found oid := (SELECT pgaa.relation_in(pg_catalog.substr(s.setting, 13), change.author, name)
                    FROM pg_catalog.unnest(change.settings) AS s(setting)
                   WHERE pg_catalog.starts_with(s.setting, 'search_path='));
BEGIN
    RETURN (SELECT pg_catalog.format('%I.%I', n.nspname, c.relname)
              FROM pg_catalog.pg_class AS c
              JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
             WHERE c.oid = found);
END
$function$;

-- The table whose policies would hide rows from its owner, or refuse them, where all rows are written that the author of a
-- change has.
CREATE FUNCTION pgaa.policies_forced(change pgaa.schema_change) RETURNS regclass LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT c.oid FROM pg_catalog.pg_class AS c
             WHERE c.relforcerowsecurity AND c.oid = pg_catalog.to_regclass(CASE
                   WHEN change.tag IN ('UPDATE', 'DELETE') THEN change.rewritten[1]
                   WHEN change.tag = 'INSERT' THEN
                       pg_catalog.substring(change.statement, '^INSERT INTO ((?:[^" ]|"[^"]*")+) ') END));
END
$function$;

-- On receivers: runs a statement of another node, in the place that it has in the stream. BEFORE, because
-- pglogical never closes the table for an AFTER trigger, and PostgreSQL would log that each time.
CREATE FUNCTION pgaa.run_change() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    seen text := coalesce((SELECT NEW.seen ->> l.node::text FROM pgaa.local AS l), '-infinity');
    schema text;
    relation text;
    forced regclass;
    cleared text[] := '{}';
    lent text[];
    item text;
BEGIN
    -- A node that joins copies this table with all others.
    IF coalesce(pg_catalog.current_setting('pgaa.missed', true), '') <> 'on'
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()) AS a
                        WHERE a.backend_type ~ '^pglogical apply') THEN
        RETURN NEW;
    END IF;
    IF NOT pgaa.take_turn(NEW) THEN
        RETURN NULL;
    END IF;
    LOOP
        BEGIN
            forced := CASE WHEN NEW.tag IN ('INSERT', 'UPDATE', 'DELETE') THEN pgaa.policies_forced(NEW) END;
            IF forced IS NOT NULL THEN
                EXECUTE pg_catalog.format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', forced);
            END IF;
            PERFORM pgaa.run_statement(NEW, seen);
            IF forced IS NOT NULL THEN
                EXECUTE pg_catalog.format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', forced);
            END IF;
            EXIT;
        EXCEPTION
        -- The second: a value that its author didn't know, and that a cast or an expression can't take.
        WHEN integrity_constraint_violation OR data_exception THEN
            GET STACKED DIAGNOSTICS schema = SCHEMA_NAME, relation = TABLE_NAME;
            relation := CASE WHEN relation = '' THEN pgaa.table_of(NEW)
                             ELSE pg_catalog.format('%I.%I', schema, relation) END;
            IF NEW.tag = 'INSERT' THEN
                -- All rows of a table that has got a primary key. Some have come by themselves meanwhile.
                PERFORM pgaa.compare_whole(relation);
                EXIT;
            END IF;
            -- Code of the author may have written the error: it must not name tables of others.
            IF relation = ANY (cleared)
               OR NOT EXISTS (SELECT FROM pg_catalog.pg_class AS c
                               WHERE c.oid = pg_catalog.to_regclass(relation)
                                 AND pg_catalog.pg_has_role(NEW.author, c.relowner, 'USAGE'))
               OR NOT pgaa.make_way(relation, NEW, NEW.tag = 'ALTER TABLE' AND relation = pgaa.table_of(NEW)
                                                   AND NEW.statement ~* 'primary[[:space:]]+key') THEN
                -- The agent tries it beside the streams, and says which rows have to be corrected.
                INSERT INTO pgaa.schema_index (node, number, problem) VALUES (NEW.node, NEW.number, SQLERRM);
                EXIT;
            END IF;
            cleared := cleared || relation;
        WHEN syntax_error_or_access_rule_violation OR invalid_schema_name OR object_not_in_prerequisite_state THEN
            IF NEW.tag = 'UPDATE' THEN
                -- The values of a new column. Their owner may have no right to write them.
                PERFORM pgaa.compare_whole(NEW.rewritten[1]);
                EXIT;
            END IF;
            IF lent IS NULL THEN
                lent := pgaa.lend_rights(NEW);
                CONTINUE WHEN lent <> '{}';
            END IF;
            CONTINUE WHEN SQLSTATE = '42704' AND pgaa.revive_roles(NEW, SQLERRM);
            -- It needs what could not be done here, or an index that a failed CREATE INDEX CONCURRENTLY has left on its
            -- node.
            IF NOT (NEW.tag = 'ALTER INDEX' AND SQLSTATE = '42P01' OR pgaa.concerns_failed_one(NEW.statement)) THEN
                RAISE;
            END IF;
            INSERT INTO pgaa.schema_index (node, number, problem) VALUES (NEW.node, NEW.number, SQLERRM);
            EXIT;
        -- Code of users refuses it here, such as a function that a materialized view calls.
        WHEN raise_exception OR assert_failure THEN
            INSERT INTO pgaa.schema_index (node, number, problem) VALUES (NEW.node, NEW.number, SQLERRM);
            EXIT;
        END;
    END LOOP;
    FOREACH item IN ARRAY coalesce(lent, '{}') LOOP
        EXECUTE pgaa.role_statement(NEW.author, item, NULL);
    END LOOP;
    IF cleared <> '{}' THEN
        PERFORM pgaa.put_back();
    END IF;
    PERFORM pgaa.note_order(NEW);
    RETURN NEW;
END
$function$;
CREATE TRIGGER run_change BEFORE INSERT ON pgaa.schema_change
    FOR EACH ROW EXECUTE FUNCTION pgaa.run_change();
ALTER TABLE pgaa.schema_change ENABLE REPLICA TRIGGER run_change;

-- Which tables another node has changed here, and since when it may have missed what was written to them.
CREATE FUNCTION pgaa.note_changed_tables(relations oid[]) RETURNS void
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
$function$
