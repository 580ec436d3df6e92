-- These relations, and those that inherit from them.
CREATE OR REPLACE FUNCTION pgaa.with_heirs(relations oid[]) RETURNS oid[] LANGUAGE plpgsql STABLE AS $function$
DECLARE
    heirs oid[] := relations;
BEGIN
    WHILE heirs IS NOT NULL LOOP
        heirs := ARRAY(SELECT i.inhrelid FROM pg_catalog.pg_inherits AS i
                        WHERE i.inhparent = ANY (heirs) AND i.inhrelid <> ALL (relations));
        EXIT WHEN heirs = '{}';
        relations := relations || heirs;
    END LOOP;
    RETURN relations;
END
$function$;

-- What has to be done on every node after a statement, for the relations that it created or changed. `created`:
-- sequences, also those that may have got other bounds.
CREATE OR REPLACE FUNCTION pgaa.follow_change(tag text, relations oid[], created oid[], author int4) RETURNS void
    LANGUAGE plpgsql AS $function$
DECLARE
    sequence record;
BEGIN
    -- The agent may not have sent the rows of an existing table yet, and won't once the table is in a replication set. So compare it.
    PERFORM pgaa.compare_whole(pgaa.name_of(a.attrelid)) FROM pg_catalog.pg_attribute AS a JOIN pg_catalog.pg_class AS c ON c.oid = a.attrelid
      WHERE a.attrelid = ANY (relations) AND a.attnum = -1 AND pg_catalog.age(a.xmin) > 0 AND c.relkind = 'r' AND c.relpersistence = 'p'
        AND tag = 'ALTER TABLE' AND pgaa.set_of(c.oid) IS NULL;
    PERFORM pgaa.replicate_tables(relations);
    IF EXISTS (SELECT FROM pg_catalog.pg_index AS x WHERE x.indrelid = ANY (relations) AND x.indisprimary AND pg_catalog.age(x.xmin) <= 0) THEN
        PERFORM pgaa.replace_keys(relations);
    END IF;
    PERFORM pgaa.guard_deferrable(relations);
    FOR sequence IN
        -- An existing one has no range yet, or lost it to lift_limits(). ALTER SEQUENCE writes its other rows anew.
        SELECT s.seqrelid, s AS own, made.now AS is_new,
               CASE WHEN made.now THEN author ELSE coalesce(r.base, author) END AS base
          FROM pg_catalog.pg_sequence AS s
          JOIN pg_catalog.pg_attribute AS a ON a.attrelid = s.seqrelid AND a.attnum = 1
         CROSS JOIN LATERAL (SELECT pg_catalog.age(a.xmin) <= 0) AS made(now)
          LEFT JOIN pgaa.sequence_range AS r ON r.sequence = s.seqrelid
         WHERE s.seqrelid = ANY (created)
           AND (made.now OR r.sequence IS NULL OR s.seqmax::numeric - s.seqmin <> pgaa.width_of(s.seqrelid) - 2
                OR EXISTS (SELECT FROM pgaa.sequence_position AS p
                            WHERE p.sequence = s.seqrelid AND p.node = pgaa.own_number() AND p.is_current AND p.low <> s.seqmin))
    LOOP
        IF pgaa.is_stepped(sequence.seqrelid) THEN
            PERFORM pgaa.align_sequence(sequence.seqrelid);
        ELSIF NOT pgaa.follow_shared(sequence.own, sequence.is_new) THEN
            PERFORM pgaa.range_sequence(sequence.seqrelid, sequence.base, true);
        END IF;
    END LOOP;
END
$function$;
