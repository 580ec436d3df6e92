-- Shared sequences, of which the nodes take blocks. The module generates their values. docs/design/sequences.md

-- Are sequences shared from now on? Otherwise they get ranges, for which no node ever waits or needs the module.
CREATE OR REPLACE FUNCTION pgaa.takes_blocks() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN pgaa.do_all_run_module(9)
       AND pg_catalog.current_setting('pgaa.row_locks', true) = 'on' AND NOT pgaa.are_row_locks_off(false) AND NOT pgaa.shares_sequences();
END
$function$;

-- takes_blocks() for the current schema change. The change's author decides once for each transaction, and sends the answer.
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

-- Can the nodes take blocks of this sequence? If its limits are those of a range, it comes from an earlier release or from a dump of one,
-- and keeps using ranges.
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

-- Marks all values up to `given` as used. Other sessions may draw values meanwhile. The module replaces this body.
CREATE OR REPLACE FUNCTION pgaa.advance_counter(sequence oid, given int8) RETURNS void LANGUAGE plpgsql STRICT AS $function$
BEGIN
    PERFORM pg_catalog.setval(sequence, least(given, s.seqmax)) FROM pg_catalog.pg_sequence AS s
      WHERE s.seqrelid = sequence AND s.seqincrement > 0 AND given > pgaa.given_value(sequence);
END
$function$;

-- The furthest value that any node is known to have generated; NULL if there is none. For a cycling sequence, only this node counts.
CREATE OR REPLACE FUNCTION pgaa.last_given(sequence oid) RETURNS int8
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    own pg_catalog.pg_sequence := (SELECT s FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = sequence);
    known int8[] := pg_catalog.pg_sequence_last_value(sequence) || ARRAY(
        SELECT p.given FROM pgaa.sequence_position AS p
         WHERE p.sequence = own.seqrelid AND p.node <> (SELECT pgaa.own_number()) AND p.first IS NOT NULL AND NOT own.seqcycle
           AND p.given BETWEEN own.seqmin AND own.seqmax);
BEGIN
    RETURN (SELECT CASE WHEN own.seqincrement > 0 THEN pg_catalog.max(k.value) ELSE pg_catalog.min(k.value) END
              FROM pg_catalog.unnest(known) AS k(value));
END
$function$;

-- The number of values in one cycle of the sequence; 0 if it doesn't cycle.
CREATE OR REPLACE FUNCTION pgaa.period_of(own pg_catalog.pg_sequence) RETURNS int8 LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN own.seqcycle
                THEN least(pg_catalog.div(own.seqmax::numeric - own.seqmin, pg_catalog.abs(own.seqincrement::numeric)) + 1, 9223372036854775807)
                ELSE 0 END;

-- Runs lift_range() with settings under which no event trigger captures its statement.
CREATE OR REPLACE FUNCTION pgaa.lift_missed_range(own pg_catalog.pg_sequence) RETURNS void
    LANGUAGE plpgsql SET session_replication_role = replica SET pgaa.author = '' AS $function$
BEGIN
    PERFORM pgaa.lift_range(own);
END
$function$;

-- Runs on all nodes. `numbering` has the name, ID and origin that share_sequences() has chosen for each sequence.
CREATE OR REPLACE FUNCTION pgaa.number_values(numbering jsonb, owner int8) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    is_owner boolean := owner = pgaa.own_number();
    one record;
BEGIN
    FOR one IN
        SELECT pg_catalog.to_regclass(e.item ->> 0)::oid AS sequence, (e.item ->> 1)::int8 AS id, (e.item ->> 2)::int8 AS origin
          FROM pg_catalog.jsonb_array_elements(numbering) AS e(item)
    LOOP
        -- Creating the sequence has failed on this node, which was already reported.
        CONTINUE WHEN one.sequence IS NULL;
        -- The sequence may still have a range here, if this node has missed a period with one writer.
        PERFORM pgaa.lift_missed_range(r) FROM pgaa.ranged_sequence(one.sequence) AS r WHERE r.seqrelid IS NOT NULL;
        DELETE FROM pgaa.shared_sequence AS h WHERE h.sequence = one.sequence::int8;
        -- A short sequence gets narrower stripes, so that each lane still has one.
        INSERT INTO pgaa.shared_sequence
        SELECT s.seqrelid::int8, one.id, one.origin, s.seqincrement,
               greatest(1, least(32, pg_catalog.div(s.seqmax::numeric - s.seqmin, pg_catalog.abs(s.seqincrement::numeric) * 1024))),
               pgaa.period_of(s), is_owner
          FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = one.sequence;
        PERFORM pgaa.invalidate_relation(one.sequence);
    END LOOP;
END
$function$;

-- The value from which a sequence's blocks are numbered. It lies beyond all values that are in use, or with `restarts` it is this node's next one.
CREATE OR REPLACE FUNCTION pgaa.choose_origin(own pg_catalog.pg_sequence, restarts boolean, me int8) RETURNS int8 LANGUAGE plpgsql AS $function$
BEGIN
    IF own.seqcycle THEN
        RETURN greatest(CASE WHEN own.seqincrement > 0 THEN own.seqmin ELSE own.seqmax END, -9223372036854775807);
    ELSIF NOT restarts THEN
        PERFORM pgaa.advance_counter(own.seqrelid, pgaa.last_given(own.seqrelid)),
                pgaa.advance_counter(own.seqrelid, pgaa.highest_loaded(own));
        -- Another node may be anywhere in its last block.
        PERFORM pgaa.advance_counter(own.seqrelid, greatest(least(h.origin + a.ceded::numeric * h.step, own.seqmax), own.seqmin)::int8)
           FROM pgaa.shared_sequence AS h JOIN pgaa.sequence_account AS a ON a.id = h.id
          WHERE h.sequence = own.seqrelid::int8 AND h.period = 0 AND (h.step > 0) = (own.seqincrement > 0)
            AND EXISTS (SELECT FROM pgaa.sequence_position AS p WHERE p.sequence = own.seqrelid AND p.node <> me AND p.first IS NOT NULL);
    END IF;
    RETURN greatest(least((pgaa.own_position(own, 0, false)).given::numeric + own.seqincrement, 9223372036854775807), -9223372036854775807);
END
$function$;

-- Makes all nodes take blocks of these sequences, by one schema change.
CREATE OR REPLACE FUNCTION pgaa.share_sequences(sequences oid[], restarts boolean) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    term int8 := pgaa.need_schema_lease();
    me int8 := pgaa.own_number();
    numbering jsonb;
BEGIN
    SELECT pg_catalog.jsonb_agg(pg_catalog.jsonb_build_array(
               s.seqrelid::regclass::text, pg_catalog.uuid_hash_extended(pg_catalog.gen_random_uuid(), 0), pgaa.choose_origin(s, restarts, me)))
      INTO numbering FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = ANY (sequences);
    IF numbering IS NULL THEN
        RETURN;
    END IF;
    PERFORM pgaa.assign_first_lanes();
    IF term <> 0 THEN
        PERFORM pgaa.record_change(current_user, '{}', 'SELECT', pg_catalog.format('SELECT pgaa.number_values(%L, %L)', numbering, me), NULL);
    END IF;
    PERFORM pgaa.number_values(numbering, me);
END
$function$;

-- The highest key in the columns that an ascending sequence feeds.
CREATE OR REPLACE FUNCTION pgaa.highest_loaded(own pg_catalog.pg_sequence) RETURNS int8 LANGUAGE plpgsql AS $function$
BEGIN
    RETURN CASE WHEN own.seqincrement > 0 AND NOT own.seqcycle THEN pgaa.highest_value(own.seqrelid, own.seqmin, own.seqmax) END;
END
$function$;

-- Runs on every node after a statement has created or altered a sequence. Returns false if the sequence needs ranges instead of blocks.
CREATE OR REPLACE FUNCTION pgaa.follow_shared(own pg_catalog.pg_sequence, is_new boolean) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    known pgaa.shared_sequence := (SELECT h FROM pgaa.shared_sequence AS h WHERE h.sequence = own.seqrelid::int8);
BEGIN
    IF known IS NULL AND NOT (pgaa.change_takes_blocks() AND pgaa.is_shareable(own)) THEN
        RETURN false;
    ELSIF pg_catalog.current_setting('session_replication_role') <> 'replica'
          AND (known.step, known.period) IS DISTINCT FROM (own.seqincrement, pgaa.period_of(own)) THEN
        PERFORM pgaa.share_sequences(ARRAY[own.seqrelid], is_new OR coalesce(pgaa.statement_facts() ? 'starts', false)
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

-- Deletes the rows of dropped sequences. An account without a sequence stays for 30 days, because its schema change may still arrive.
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
