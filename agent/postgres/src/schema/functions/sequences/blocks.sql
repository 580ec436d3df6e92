-- Shared sequences, of which the nodes take blocks. The module gives their values. docs/design/sequences.md

-- Are sequences shared from now on? Otherwise they get ranges, for which no node ever waits or needs the module.
CREATE OR REPLACE FUNCTION pgaa.takes_blocks() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN pgaa.do_all_run_module(9)
       AND pg_catalog.current_setting('pgaa.row_locks', true) = 'on' AND NOT pgaa.are_row_locks_off(false) AND NOT pgaa.shares_sequences();
END
$function$;

-- The same for the current schema change. Its author decides once for each transaction, and sends the answer.
CREATE OR REPLACE FUNCTION pgaa.change_takes_blocks() RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    RETURN coalesce(nullif(pgaa.remembered('blocks'), ''), pgaa.remember('blocks', pgaa.takes_blocks()::text))::boolean;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.is_shared(sequence oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pgaa.shared_sequence AS h WHERE h.sequence = is_shared.sequence::int8);
END
$function$;

-- Can the nodes take blocks of it? One with the limits of a range is from an earlier release or its dump, and keeps to ranges.
CREATE OR REPLACE FUNCTION pgaa.is_shareable(own pg_catalog.pg_sequence) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN NOT (pgaa.is_range(own.seqmin, own.seqmax) AND own.seqmax::numeric - own.seqmin > 254) AND NOT pgaa.is_stepped(own.seqrelid)
       AND NOT EXISTS (SELECT FROM pgaa.sequence_range AS r WHERE r.sequence = own.seqrelid)
       AND EXISTS (SELECT FROM pg_catalog.pg_class AS c
                     JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
                     JOIN pgaa.local AS l ON n.nspname <> ALL (l.excluded_schemas::name[])
                    WHERE c.oid = own.seqrelid AND c.relpersistence = 'p');
END
$function$;

-- Counts all values up to this one as given, while other sessions take values. The module replaces this body.
CREATE OR REPLACE FUNCTION pgaa.advance_counter(sequence oid, given int8) RETURNS void LANGUAGE plpgsql STRICT AS $function$
BEGIN
    PERFORM pg_catalog.setval(sequence, least(given, s.seqmax)) FROM pg_catalog.pg_sequence AS s
      WHERE s.seqrelid = sequence AND s.seqincrement > 0 AND given > pgaa.given_value(sequence);
END
$function$;

-- The furthest value that any node is known to have given; NULL if there is none. A cycle has only this node's.
CREATE OR REPLACE FUNCTION pgaa.last_given(sequence oid) RETURNS int8
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    own pg_catalog.pg_sequence := (SELECT s FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = sequence);
    known int8[] := pg_catalog.pg_sequence_last_value(sequence) || ARRAY(
        SELECT p.given FROM pgaa.sequence_position AS p
         WHERE p.sequence = own.seqrelid AND p.node <> pgaa.own_number() AND p.first IS NOT NULL AND NOT own.seqcycle
           AND p.given BETWEEN own.seqmin AND own.seqmax);
BEGIN
    RETURN (SELECT CASE WHEN own.seqincrement > 0 THEN pg_catalog.max(k.value) ELSE pg_catalog.min(k.value) END
              FROM pg_catalog.unnest(known) AS k(value));
END
$function$;

-- The length of a round; 0 without a cycle.
CREATE OR REPLACE FUNCTION pgaa.period_of(own pg_catalog.pg_sequence) RETURNS int8 LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN own.seqcycle
                THEN least(pg_catalog.div(own.seqmax::numeric - own.seqmin, pg_catalog.abs(own.seqincrement::numeric)) + 1, 9223372036854775807)
                ELSE 0 END;

-- No event trigger captures the statement.
CREATE OR REPLACE FUNCTION pgaa.lift_missed_range(own pg_catalog.pg_sequence) RETURNS void
    LANGUAGE plpgsql SET session_replication_role = replica SET pgaa.author = '' AS $function$
BEGIN
    PERFORM pgaa.lift_range(own);
END
$function$;

-- Runs on all nodes, with the arguments that share_sequence() has chosen.
CREATE OR REPLACE FUNCTION pgaa.number_values(sequence oid, id int8, origin int8, owner int8) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    -- This node may have missed a time with one writer.
    PERFORM pgaa.lift_missed_range(r) FROM pgaa.ranged_sequence(sequence) AS r WHERE r.seqrelid IS NOT NULL;
    DELETE FROM pgaa.shared_sequence AS h WHERE h.sequence = number_values.sequence::int8;
    -- Each lane has a stripe even of a short sequence.
    INSERT INTO pgaa.shared_sequence
    SELECT s.seqrelid::int8, id, origin, s.seqincrement,
           greatest(1, least(32, pg_catalog.div(s.seqmax::numeric - s.seqmin, pg_catalog.abs(s.seqincrement::numeric) * 1024))),
           pgaa.period_of(s), owner = pgaa.own_number()
      FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = sequence;
    PERFORM pgaa.invalidate_relation(sequence);
END
$function$;

-- Makes all nodes take blocks of a sequence, behind all values that are in use. With `restarts` they begin at this node's next value.
CREATE OR REPLACE FUNCTION pgaa.share_sequence(sequence oid, restarts boolean) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    term int8 := pgaa.need_schema_lease();
    own pg_catalog.pg_sequence := (SELECT s FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = sequence);
    id int8 := pg_catalog.uuid_hash_extended(pg_catalog.gen_random_uuid(), 0);
    origin numeric;
BEGIN
    PERFORM pgaa.assign_first_lanes();
    IF NOT restarts AND NOT own.seqcycle THEN
        PERFORM pgaa.advance_counter(own.seqrelid, pgaa.last_given(own.seqrelid)),
                pgaa.advance_counter(own.seqrelid, pgaa.highest_loaded(own));
        -- Another node may be anywhere in its last block.
        PERFORM pgaa.advance_counter(own.seqrelid, greatest(least(h.origin + a.ceded::numeric * h.step, own.seqmax), own.seqmin)::int8)
           FROM pgaa.shared_sequence AS h JOIN pgaa.sequence_account AS a ON a.id = h.id
          WHERE h.sequence = own.seqrelid::int8 AND h.period = 0 AND (h.step > 0) = (own.seqincrement > 0)
            AND EXISTS (SELECT FROM pgaa.sequence_position AS p
                         WHERE p.sequence = own.seqrelid AND p.node <> pgaa.own_number() AND p.first IS NOT NULL);
    END IF;
    origin := CASE WHEN NOT own.seqcycle THEN (pgaa.own_position(own, 0, false)).given::numeric + own.seqincrement
                   WHEN own.seqincrement > 0 THEN own.seqmin ELSE own.seqmax END;
    origin := greatest(least(origin, 9223372036854775807), -9223372036854775807);
    IF term <> 0 THEN
        PERFORM pgaa.record_change(current_user, '{}', 'SELECT', pg_catalog.format(
            'SELECT pgaa.number_values(%L::pg_catalog.regclass, %L, %L, %L)', sequence::regclass, id, origin, pgaa.own_number()), NULL);
    END IF;
    PERFORM pgaa.number_values(sequence, id, origin::int8, pgaa.own_number());
END
$function$;

-- The highest key in the columns that an ascending sequence feeds.
CREATE OR REPLACE FUNCTION pgaa.highest_loaded(own pg_catalog.pg_sequence) RETURNS int8 LANGUAGE plpgsql AS $function$
BEGIN
    RETURN CASE WHEN own.seqincrement > 0 AND NOT own.seqcycle THEN pgaa.highest_value(own.seqrelid, own.seqmin, own.seqmax) END;
END
$function$;

-- After a statement has created or altered a sequence, on every node. Returns false if it needs a range instead.
CREATE OR REPLACE FUNCTION pgaa.follow_shared(own pg_catalog.pg_sequence, is_new boolean) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    known pgaa.shared_sequence := (SELECT h FROM pgaa.shared_sequence AS h WHERE h.sequence = own.seqrelid::int8);
BEGIN
    IF known IS NULL AND NOT (pgaa.change_takes_blocks() AND pgaa.is_shareable(own)) THEN
        RETURN false;
    ELSIF pg_catalog.current_setting('session_replication_role') <> 'replica'
          AND (known.step, known.period) IS DISTINCT FROM (own.seqincrement, pgaa.period_of(own)) THEN
        PERFORM pgaa.share_sequence(own.seqrelid, is_new OR coalesce(pgaa.statement_facts() ? 'starts', false)
                                                            AND pg_catalog.pg_sequence_last_value(own.seqrelid) IS NULL);
    END IF;
    RETURN true;
END
$function$;

-- With one writer a sequence is an ordinary one again.
CREATE OR REPLACE FUNCTION pgaa.unshare_sequences(count_max int4) RETURNS int4 LANGUAGE plpgsql AS $function$
DECLARE
    one oid;
    done int4 := 0;
BEGIN
    FOR one IN SELECT s.seqrelid FROM pgaa.shared_sequence AS h JOIN pg_catalog.pg_sequence AS s ON s.seqrelid = h.sequence::oid LIMIT count_max LOOP
        DELETE FROM pgaa.shared_sequence AS h WHERE h.sequence = one::int8;
        PERFORM pgaa.advance_counter(one, pgaa.last_given(one)), pgaa.invalidate_relation(one);
        done := done + 1;
    END LOOP;
    RETURN done;
END
$function$;

-- An account without a sequence may be for a schema change that is still to arrive.
CREATE OR REPLACE FUNCTION pgaa.forget_dropped_sequences() RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    WITH dropped AS (
        DELETE FROM pgaa.shared_sequence AS h WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = h.sequence::oid)
        RETURNING h.id)
    DELETE FROM pgaa.sequence_account AS a
     WHERE a.id IN (SELECT d.id FROM dropped AS d)
        OR a.changed_at < pg_catalog.now() - interval '30 days' AND a.id NOT IN (SELECT h.id FROM pgaa.shared_sequence AS h);
END
$function$;
