-- Marks the constraints of a VALIDATE CONSTRAINT as valid, so that the statement scans nothing here: its author has checked the
-- same rows. That holds with one writer. With several, the author must have applied what this node wrote before the constraint
-- was added, and must have refused no row of the table.
CREATE OR REPLACE FUNCTION pgaa.adopt_validation(facts jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    target oid := pgaa.target_of(facts);
    tables oid[] := pgaa.with_heirs(ARRAY[target]);
    relation oid;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = target AND c.relkind IN ('r', 'p')) OR EXISTS (
           SELECT FROM pgaa.incident AS i
            WHERE i.relation IN (SELECT pgaa.name_of(t.oid) FROM pg_catalog.unnest(tables) AS t(oid))
              AND NOT EXISTS (SELECT FROM pgaa.incident_decision AS d WHERE d.id = i.id)) THEN
        RETURN;
    END IF;
    EXECUTE pg_catalog.format('LOCK TABLE %s IN SHARE UPDATE EXCLUSIVE MODE', target::regclass);
    FOR relation IN
        WITH RECURSIVE checked(oid) AS (
            SELECT k.oid
              FROM pg_catalog.pg_constraint AS n
              JOIN pg_catalog.pg_constraint AS k ON k.conrelid = ANY (tables) AND k.conname = n.conname
               AND (k.oid = n.oid OR n.contype = 'c' AND NOT n.connoinherit)
             WHERE n.conrelid = target AND n.contype IN ('c', 'f') AND facts -> 'validates' ? n.conname::text
               AND (pg_catalog.current_setting('pgaa.home_only', true) = 'on'
                    OR pgaa.applied_by_author(0) > coalesce(pg_catalog.pg_xact_commit_timestamp(n.xmin),
                                                            CASE WHEN pg_catalog.age(n.xmin) > 0 THEN timestamptz '-infinity' END))
             UNION
            SELECT k.oid FROM checked AS c JOIN pg_catalog.pg_constraint AS k ON k.conparentid = c.oid
        )
        UPDATE pg_catalog.pg_constraint AS k SET convalidated = true
         WHERE k.oid IN (TABLE checked) AND NOT k.convalidated
        RETURNING k.conrelid
    LOOP
        PERFORM pgaa.invalidate_relation(relation);
    END LOOP;
END
$function$;
