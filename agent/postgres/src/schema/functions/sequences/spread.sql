-- Shares an existing sequence, or gives each node a range of its values. The node that this is called on keeps the range
-- in which the values are now. The agent calls it.
CREATE OR REPLACE FUNCTION pgaa.spread_sequence(name text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    sequence oid := name::pg_catalog.regclass;
    base int4;
    highest int8;
    width int8 := pgaa.width_of(sequence);
    was_ranged boolean;
BEGIN
    IF pgaa.is_stepped(sequence) THEN
        PERFORM pgaa.align_sequence(sequence);
        RETURN;
    END IF;
    PERFORM pgaa.need_schema_lease();
    IF pgaa.is_shared(sequence)
       OR pgaa.takes_blocks() AND (SELECT pgaa.is_shareable(s) FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = sequence) THEN
        PERFORM pgaa.share_sequences(ARRAY[sequence], false);
        RETURN;
    END IF;
    base := (SELECT l.ordinal FROM pgaa.local AS l);
    highest := greatest(1, pgaa.highest_used(sequence, 1, width * 128 - 1),
                        (SELECT g.given FROM pgaa.given_value(sequence) AS g(given) WHERE g.given < width * 128));
    was_ranged := EXISTS (SELECT FROM pgaa.sequence_position AS p WHERE p.sequence = name::pg_catalog.regclass AND pgaa.is_range(p.low, p.high));
    PERFORM pgaa.range_sequence(sequence, base, true, highest);
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_sequence AS s
                    WHERE s.seqrelid = sequence AND s.seqmax = s.seqmin + pgaa.width_of(sequence) - 2) THEN
        RAISE EXCEPTION 'no node can have a range of its own of the sequence %', name
            USING ERRCODE = 'feature_not_supported',
                  HINT = 'It has to begin at 1 and go up by 1000 at most, without CYCLE.';
    END IF;
    IF pgaa.need_schema_lease() <> 0 THEN
        PERFORM pgaa.record_change(current_user, '{}', 'SELECT', pg_catalog.format(
            'SELECT pgaa.range_sequence(%L::pg_catalog.regclass, %s, true, %s)', name, base, highest), NULL);
    END IF;
    -- A range below this node's may be used up. Of a sequence that never had ranges, all are.
    IF highest >= pgaa.width_of(sequence) THEN
        PERFORM pgaa.offer_ranges(sequence, CASE WHEN NOT was_ranged THEN highest END, ARRAY(SELECT pgaa.member_numbers()), false);
    END IF;
END
$function$;

-- The same on a node that was copied from another, which had this range or the whole: the agent calls these two.
CREATE OR REPLACE FUNCTION pgaa.take_own_positions() RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
SELECT pgaa.note_positions(l.former_positions) FROM pgaa.local AS l;
UPDATE pgaa.local SET former_positions = '[]';
SELECT pgaa.note_lanes('{}', pgaa.ceded_indexes(ARRAY(SELECT pgaa.member_numbers())));
SELECT pgaa.align_sequence(t.sequence) FROM pgaa.stepped_sequence AS t WHERE pgaa.is_stepped(t.sequence)
$function$;

-- Each change of session_replication_role discards all cached plans, so enter_range() must find it set already.
CREATE OR REPLACE FUNCTION pgaa.take_ranges_of(sequences oid[]) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp SET session_replication_role = replica
    SET plan_cache_mode = force_generic_plan
    SET enable_hashjoin = off SET enable_mergejoin = off SET enable_seqscan = off SET jit = off
AS $function$
SELECT pgaa.range_sequence(s.seqrelid, coalesce(r.base, l.source - (s.seqmin / w.width)::int4), true, coalesce(r.start, 1))
  FROM pg_catalog.pg_sequence AS s
  LEFT JOIN pgaa.sequence_range AS r ON r.sequence = s.seqrelid
 CROSS JOIN pgaa.local AS l
 CROSS JOIN LATERAL (SELECT pgaa.width_of(s.seqrelid)) AS w(width)
 WHERE s.seqrelid = ANY (sequences) AND s.seqmin > 0 AND s.seqmax = s.seqmin + w.width - 2
$function$;
