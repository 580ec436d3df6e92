-- On receivers: runs a statement of another node.
CREATE OR REPLACE FUNCTION pgaa.run_statement(change pgaa.schema_change, seen text) RETURNS void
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
    -- A third node may have sent rows with the new names before this arrives. So all rows are compared.
    IF change.tag IN ('ALTER TABLE', 'ALTER TYPE') AND pgaa.reuses_name(change.statement) THEN
        seen := '-infinity';
    END IF;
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
        IF change.tag = 'ALTER SCHEMA' THEN
            PERFORM pg_catalog.set_config('lock_timeout', '3s', true);
            PERFORM pgaa.follow_renamed_schemas();
            PERFORM pg_catalog.set_config('lock_timeout', '0', true);
        END IF;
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
