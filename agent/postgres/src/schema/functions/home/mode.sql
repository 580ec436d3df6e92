-- What follows from writes.mode = "home". docs/design/mode-change.md
--
-- Two entries of pgaa.home_term name no node. They have the last term, and end it: -1 before the sequences get their ranges, and -2 after.

-- Does this server refuse the writes of all roles, unless it is the home?
CREATE OR REPLACE FUNCTION pgaa.has_one_writer() RETURNS boolean LANGUAGE sql STABLE
    RETURN coalesce(pg_catalog.current_setting('pgaa.home_only', true) OPERATOR(pg_catalog.=) 'on', false);

-- The one writer calls it before it takes writes.
CREATE OR REPLACE FUNCTION pgaa.begin_term() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF NOT pgaa.has_one_writer() THEN
        RETURN;
    END IF;
    LOCK pgaa.home_term IN EXCLUSIVE MODE;
    DELETE FROM pgaa.home_term AS t WHERE t.node < 0;
    IF NOT pgaa.lacks_module() THEN
        INSERT INTO pgaa.home_term VALUES (pgaa.own_number(), (pgaa.enter_home_phase(0, 9, 0))[1], pg_catalog.clock_timestamp())
            ON CONFLICT ON CONSTRAINT home_term_pkey DO UPDATE SET term = excluded.term, began_at = excluded.began_at;
    END IF;
END
$function$;

-- The trigger of pgaa.home_term. It waits for the transactions that rely on the latest entry.
CREATE OR REPLACE FUNCTION pgaa.enter_term() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    LOCK pgaa.home_term IN EXCLUSIVE MODE;
    PERFORM pgaa.invalidate_relation(TG_RELID);
    RETURN NEW;
END
$function$;

-- The node of the latest entry; NULL if there has been no home.
CREATE OR REPLACE FUNCTION pgaa.latest_term_node() RETURNS int8 LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT t.node FROM pgaa.home_term AS t ORDER BY t.term DESC, t.node LIMIT 1);
END
$function$;

-- With one writer sequences have no ranges. That ends at the same place in each node's stream, whenever its settings change.
CREATE OR REPLACE FUNCTION pgaa.shares_sequences() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    IF NOT pgaa.has_one_writer() THEN
        RETURN false;
    END IF;
    RETURN coalesce(pgaa.latest_term_node() >= 0, true);
END
$function$;

-- Has a term begun, and not ended? Before the first one, other nodes may still write in their ranges. Without the module on all members, no term is recorded.
-- The answer holds until the transaction ends.
CREATE OR REPLACE FUNCTION pgaa.may_lift_ranges() RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    LOCK pgaa.home_term IN ROW SHARE MODE;
    RETURN pgaa.has_one_writer() AND coalesce(pgaa.latest_term_node() >= 0, pgaa.lacks_module());
END
$function$;

-- Does each node have its ranges again, or still?
CREATE OR REPLACE FUNCTION pgaa.has_divided_sequences() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN coalesce(pgaa.latest_term_node() = -2, NOT pgaa.lacks_module());
END
$function$;

-- Writes one of the two entries.
CREATE OR REPLACE FUNCTION pgaa.end_term(entry int8) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    LOCK pgaa.home_term IN EXCLUSIVE MODE;
    IF (pgaa.latest_term_node() <= entry) IS NOT TRUE THEN
        INSERT INTO pgaa.home_term SELECT entry, coalesce(pg_catalog.max(t.term), 0), pg_catalog.clock_timestamp() FROM pgaa.home_term AS t
            ON CONFLICT ON CONSTRAINT home_term_pkey DO UPDATE SET term = excluded.term, began_at = excluded.began_at;
    END IF;
END
$function$;

-- Shares these sequences or gives each node a range of them, unless another node has finished the division. A sequence that can't have
-- ranges stays plain.
CREATE OR REPLACE FUNCTION pgaa.divide_sequences(sequences oid[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    shared oid[];
    one oid;
BEGIN
    PERFORM pgaa.need_schema_lease();
    IF pgaa.latest_term_node() IS DISTINCT FROM -1 THEN
        RETURN;
    END IF;
    shared := ARRAY(SELECT s.seqrelid FROM pg_catalog.pg_sequence AS s
                     WHERE s.seqrelid = ANY (sequences) AND (SELECT pgaa.takes_blocks()) AND pgaa.is_shareable(s));
    PERFORM pgaa.share_sequences(shared, false);
    FOR one IN SELECT s.seqrelid FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = ANY (sequences) AND s.seqrelid <> ALL (shared) LOOP
        BEGIN
            PERFORM pgaa.spread_sequence(one::regclass::text);
        EXCEPTION WHEN feature_not_supported THEN
            NULL;
        END;
    END LOOP;
END
$function$;
