-- Keeps tables in the replication set that fits them.

-- Updates and deletes of this transaction. They don't go to other nodes while the table has no primary key.
CREATE OR REPLACE FUNCTION pgaa.changed_rows(relation oid) RETURNS int8 LANGUAGE plpgsql AS $function$
BEGIN
    RETURN pg_catalog.pg_stat_get_xact_tuples_updated(relation) + pg_catalog.pg_stat_get_xact_tuples_deleted(relation);
END
$function$;

-- Keeps in mind for the rest of the transaction that a table has no primary key, and that the other nodes have all its
-- rows: it had a key until now, or was just created.
CREATE OR REPLACE FUNCTION pgaa.note_keyless(relation oid, had_key boolean) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    known jsonb := coalesce(nullif(pgaa.remembered('keyless'), ''), '{}');
BEGIN
    -- New columns may have other values on each node.
    PERFORM pgaa.remember('keyless', ((known - relation::text) || coalesce(
                pg_catalog.jsonb_object_agg(relation, pg_catalog.jsonb_build_object(
                    'changed', pgaa.changed_rows(relation), 'columns', t.columns)), '{}'))::text)
       FROM (SELECT pg_catalog.jsonb_agg(a.attnum) AS columns
               FROM pg_catalog.pg_class AS c
               JOIN pg_catalog.pg_type AS t ON t.oid = c.reltype
               JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0
              WHERE c.oid = relation AND c.relpersistence = 'p'
                AND pg_catalog.current_setting('track_counts')::boolean
                AND CASE WHEN had_key THEN pg_catalog.age(a.xmin) > 0
                         ELSE pg_catalog.age(t.xmin) <= 0 AND pg_catalog.pg_relation_size(relation) = 0 END) AS t
      WHERE t.columns IS NOT NULL;
END
$function$;

-- Do the other nodes have all rows of a table that has got a primary key again?
CREATE OR REPLACE FUNCTION pgaa.is_sent(relation oid) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    keyless jsonb := coalesce(nullif(pgaa.remembered('keyless'), ''), '{}')::jsonb -> relation::text;
BEGIN
    RETURN coalesce((keyless ->> 'changed')::int8 = pgaa.changed_rows(relation), false)
       AND (SELECT keyless -> 'columns' @> pg_catalog.to_jsonb(x.indkey::int2[])
              FROM pg_catalog.pg_index AS x WHERE x.indrelid = relation AND x.indisprimary);
END
$function$;

-- Puts tables into the replication set that fits them, after they were created or changed: the insert-only
-- one where UPDATE and DELETE can't be told, because there is no primary key.
CREATE OR REPLACE FUNCTION pgaa.replicate_tables(tables oid[]) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    found record;
BEGIN
    FOR found IN
        SELECT c.oid, w.wanted, h.had
          FROM pg_catalog.pg_class AS c
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
         CROSS JOIN LATERAL (
               SELECT CASE WHEN c.relpersistence <> 'p' THEN NULL
                           WHEN c.relreplident IN ('d', 'i') AND EXISTS (
                                SELECT FROM pg_catalog.pg_index AS x
                                 WHERE x.indrelid = c.oid AND x.indisprimary AND x.indimmediate)
                           THEN 'default' ELSE 'default_insert_only' END) AS w(wanted)
         CROSS JOIN LATERAL (
               SELECT pg_catalog.min(s.set_name)
                 FROM pglogical.replication_set_table AS t
                 JOIN pglogical.replication_set AS s ON s.set_id = t.set_id
                WHERE t.set_reloid = c.oid AND s.set_name IN ('default', 'default_insert_only')) AS h(had)
         WHERE c.oid = ANY (tables) AND c.relkind = 'r'
           AND n.nspname NOT IN ('pgaa', 'pglogical')
           AND n.nspname <> ALL ((SELECT l.excluded_schemas FROM pgaa.local AS l)::name[])
           AND coalesce(w.wanted, '') <> coalesce(h.had, '')
           AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS e
                            WHERE e.classid = 'pg_catalog.pg_class'::pg_catalog.regclass
                              AND e.objid = c.oid AND e.deptype = 'e')
    LOOP
        IF found.had IS NOT NULL THEN
            PERFORM pglogical.replication_set_remove_table(found.had, found.oid);
        END IF;
        IF found.wanted IS NOT NULL THEN
            PERFORM pglogical.replication_set_add_table(found.wanted, found.oid);
        END IF;
        IF found.wanted IS DISTINCT FROM 'default' THEN
            PERFORM pgaa.note_keyless(found.oid, found.had IS NOT NULL);
        END IF;
    END LOOP;
    PERFORM pgaa.protect_tables(tables);
END
$function$;
