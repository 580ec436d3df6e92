-- Keeps tables in the replication set that fits them.

-- The set that a table of users is in.
CREATE OR REPLACE FUNCTION pgaa.set_of(relation oid) RETURNS name LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT s.set_name
              FROM pglogical.replication_set AS s
             WHERE s.set_name IN ('default', 'default_insert_only')
               -- A join may read the whole index, whose first column is the set.
               AND EXISTS (SELECT FROM pglogical.replication_set_table AS t WHERE t.set_id = s.set_id AND t.set_reloid = relation OFFSET 0)
             ORDER BY 1 LIMIT 1);
END
$function$;

-- Does a table replicate in full, and is it not suspected to differ from before?
CREATE OR REPLACE FUNCTION pgaa.is_sent(relation oid) RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    RETURN pgaa.replicates_in_full(relation) AND NOT EXISTS (
        SELECT FROM pgaa.unverified_table AS u WHERE u.relation = is_sent.relation AND u.state <> 'queued');
END
$function$;

-- Runs after tables were created or changed. pglogical sends the updates and deletes of tables that have a primary key and
-- an index as replica identity, and aren't merged. Of the others it sends the inserts, and a trigger the rest.
CREATE OR REPLACE FUNCTION pgaa.replicate_tables(tables oid[]) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    found record;
BEGIN
    PERFORM pgaa.follow_merges(c.oid) FROM pg_catalog.pg_class AS c WHERE c.oid = ANY (tables) AND c.relkind IN ('r', 'p');
    FOR found IN
        SELECT c.oid, pgaa.set_of(c.oid) AS had,
               CASE WHEN c.relpersistence <> 'p' THEN NULL
                    WHEN EXISTS (SELECT FROM pg_catalog.pg_index AS x
                                  WHERE x.indrelid = c.oid AND x.indisprimary AND x.indimmediate AND NOT x.indisexclusion
                                    -- Another index would leave the key out of deletes, and can be dropped.
                                    AND (c.relreplident = 'd' OR c.relreplident = 'i' AND x.indisreplident))
                         AND NOT pgaa.is_merged(c.oid)
                    THEN 'default' ELSE 'default_insert_only' END AS wanted
          FROM pg_catalog.pg_class AS c
          JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
          JOIN pgaa.local AS l ON n.nspname <> ALL (l.excluded_schemas)
         WHERE c.oid = ANY (tables) AND c.relkind = 'r'
           AND n.nspname NOT IN ('pgaa', 'pglogical')
           AND NOT pgaa.is_kept_by_extension(c.oid)
    LOOP
        IF found.had <> coalesce(found.wanted, '') THEN
            PERFORM pglogical.replication_set_remove_table(found.had, found.oid);
        END IF;
        IF found.wanted <> coalesce(found.had, '') THEN
            PERFORM pglogical.replication_set_add_table(found.wanted, found.oid);
        END IF;
        PERFORM pgaa.protect_tables(ARRAY[found.oid]);
    END LOOP;
END
$function$;
