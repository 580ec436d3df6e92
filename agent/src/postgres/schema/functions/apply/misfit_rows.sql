-- Removes late rows before a statement that they would fail, and restores those that fit.

-- On receivers: rows that its author didn't know keep a schema change from being here. Takes all such rows away, and
-- keeps them in pgaa.repairs: nothing tells which of them don't fit. Where there was no primary key, updates and deletes
-- of other nodes have not come here. If there is one now (`keyed_now`), the table is emptied, and its rows come from the
-- others when it is compared; else nothing is removed. Returns whether it may work now.
CREATE OR REPLACE FUNCTION pgaa.make_way(name text, change pgaa.schema_change, keyed_now boolean) RETURNS boolean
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
CREATE OR REPLACE FUNCTION pgaa.put_into_partition(part text, kept text) RETURNS boolean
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
CREATE OR REPLACE FUNCTION pgaa.put_back() RETURNS void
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
