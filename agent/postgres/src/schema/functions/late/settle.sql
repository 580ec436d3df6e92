-- What late rows leave to the agent.

-- Has the agents compare all rows of a table.
CREATE OR REPLACE FUNCTION pgaa.compare_whole(name text) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
INSERT INTO pgaa.schema_changed_table (relation, since)
SELECT c.oid, '-infinity' FROM pg_catalog.pg_class AS c WHERE c.oid = pg_catalog.to_regclass(name)
    ON CONFLICT ON CONSTRAINT schema_changed_table_pkey DO UPDATE SET since = excluded.since;
$function$;

-- Repeats late changes in the tables that have replaced theirs, as writes of this node. Nobody knows how the migration has
-- copied the other rows, so each stays an incident.
CREATE OR REPLACE FUNCTION pgaa.repeat_late_changes() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET session_replication_role = replica AS $function$
DECLARE
    one pgaa.late_change;
    name text;
BEGIN
    FOR one IN SELECT l.* FROM pgaa.late_change AS l ORDER BY l.id LIMIT 10000 FOR UPDATE OF l LOOP
        DELETE FROM pgaa.late_change AS l WHERE l.id = one.id;
        name := coalesce(pgaa.name_of(one.relation), 'dropped');
        BEGIN
            -- The other nodes have recorded it as a change of a dropped table. Somebody may have restored it already.
            INSERT INTO pgaa.incident_decision (id, decision) VALUES (one.incident, 'repeated') ON CONFLICT DO NOTHING;
            CONTINUE WHEN NOT FOUND;
            PERFORM pgaa.place_row(one.relation, one.old_row, one.new_row, one.not_after), pgaa.check_deferred();
            PERFORM pgaa.keep_late_row(one.incident + 1, 'late_doubt', name, one.old_row, one.new_row,
                                       'a copy has replaced its table, and it was repeated there with the same values');
        EXCEPTION WHEN OTHERS THEN
            IF pgaa.is_transient(SQLSTATE) THEN
                RAISE;
            END IF;
            PERFORM pgaa.keep_late_row(one.incident, NULL, name, one.old_row, one.new_row, SQLERRM);
        END;
    END LOOP;
END
$function$;

-- Returns the tables that are to be compared.
CREATE OR REPLACE FUNCTION pgaa.settle_late_rows() RETURNS SETOF text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.repeat_late_changes();
    RETURN QUERY
    WITH changed AS (DELETE FROM pgaa.schema_changed_table AS t RETURNING t.relation),
         unsent AS (DELETE FROM pgaa.schema_late_row AS l RETURNING l.relation)
    SELECT c.oid::regclass::text FROM pg_catalog.pg_class AS c WHERE c.oid IN (TABLE changed UNION TABLE unsent) AND c.relkind = 'r';
END
$function$;
