-- Which commits are late: those whose author had not seen the latest home begin. docs/design/late-commits.md

-- A new home calls it before it takes writes.
CREATE OR REPLACE FUNCTION pgaa.begin_term() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    IF NOT pgaa.has_one_writer() THEN
        RETURN;
    END IF;
    LOCK pgaa.home_term IN EXCLUSIVE MODE;
    -- The entries that have ended an earlier term: see home/mode.sql.
    DELETE FROM pgaa.home_term AS t WHERE t.node < 0;
    IF pgaa.lacks_module() THEN
        RETURN;
    ELSIF EXISTS (SELECT FROM pgaa.displaced_commit) THEN
        RAISE EXCEPTION 'this node has a part of a late commit';
    END IF;
    INSERT INTO pgaa.home_term VALUES (pgaa.own_number(), (pgaa.enter_home_phase(0, 9, 0))[1], pg_catalog.clock_timestamp())
        ON CONFLICT ON CONSTRAINT home_term_pkey DO UPDATE SET term = excluded.term, began_at = excluded.began_at;
END
$function$;

-- The trigger of pgaa.home_term. It waits for the transactions that workers apply under the former term.
CREATE OR REPLACE FUNCTION pgaa.enter_term() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    LOCK pgaa.home_term IN EXCLUSIVE MODE;
    PERFORM pgaa.invalidate_relation(TG_RELID);
    RETURN NEW;
END
$function$;

-- The origin of a node here; 0 for this one, and NULL if it is no member.
CREATE OR REPLACE FUNCTION pgaa.origin_of(node int8) RETURNS oid LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT n.origin FROM pgaa.stream_nodes() AS n WHERE ('x' || n.digits)::bit(32)::int8 = node);
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.latest_home(OUT origin oid, OUT began_at timestamptz) LANGUAGE plpgsql STABLE AS $function$
DECLARE
    latest pgaa.home_term;
BEGIN
    latest := (SELECT t FROM pgaa.home_term AS t ORDER BY t.term DESC, t.node LIMIT 1);
    origin := pgaa.origin_of(latest.node);
    began_at := latest.began_at;
END
$function$;

-- The origin of the latest home, if it is the `author` of the current transaction, or if that is late.
CREATE OR REPLACE FUNCTION pgaa.home_for(author oid) RETURNS oid LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN (SELECT h.origin FROM pgaa.latest_home() AS h WHERE h.origin = author OR pgaa.applied_by_author(h.origin) < h.began_at);
END
$function$;

-- Is this node the latest one of a home?
CREATE OR REPLACE FUNCTION pgaa.is_latest_home(home int8) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN CASE home WHEN 0 THEN (pgaa.latest_home()).origin ELSE pgaa.origin_of((pgaa.latest_lease_term(home)).node) END = 0;
END
$function$;

-- Is it certain that the client of the current transaction, which is late, has got no answer? It would have waited for more copies than the
-- latest election has lacked servers, and that election would have found one of them.
CREATE OR REPLACE FUNCTION pgaa.was_unanswered() RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pgaa.admission() AS a(numbers), pgaa.latest_lease_term(a.numbers[1]) AS t
                    WHERE a.numbers[3] > greatest(t.missing, 1) AND t.missing IS NOT NULL
                      AND (t.home <> 0 OR t.term = (SELECT pg_catalog.max(h.term) FROM pgaa.home_term AS h)));
END
$function$;
