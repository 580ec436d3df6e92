-- The history of each home: which of its commits stay. docs/design/late-commits.md

-- The module replaces both bodies. The first waits for the home's transactions that are being committed or applied here, and holds back
-- the next ones. After the second, this server's transactions in that term write the undo log.
CREATE OR REPLACE FUNCTION pgaa.lock_home(home int8) RETURNS void LANGUAGE plpgsql STRICT AS 'BEGIN END';
CREATE OR REPLACE FUNCTION pgaa.start_undo_log(home int8, number int8, term int8) RETURNS void LANGUAGE plpgsql STRICT AS 'BEGIN END';

-- The origin of a node here; 0 for this one, and NULL if it is no member.
CREATE OR REPLACE FUNCTION pgaa.origin_of(node int8) RETURNS oid LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT n.origin FROM pgaa.stream_nodes() AS n WHERE ('x' || n.digits)::bit(32)::int8 = node);
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.latest_term(wanted int8) RETURNS pgaa.term LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT t FROM pgaa.term AS t WHERE t.home = wanted ORDER BY t.era DESC, t.number DESC, t.node LIMIT 1);
END
$function$;

-- Has the term's home a later term? The module calls this for each term whose commits it applies.
CREATE OR REPLACE FUNCTION pgaa.is_superseded(wanted int8) RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pgaa.term AS t WHERE t.id = wanted AND t.id <> (pgaa.latest_term(t.home)).id);
END
$function$;

-- The commits on which a term builds, with all of its own.
CREATE OR REPLACE FUNCTION pgaa.history_of(wanted int8) RETURNS TABLE (term int8, kept int8multirange) LANGUAGE sql STABLE AS $function$
WITH RECURSIVE history (term, kept) AS (
    SELECT wanted, '{[0,)}'::int8multirange
     UNION ALL
    SELECT t.parent, t.kept FROM history AS h JOIN pgaa.term AS t ON t.id = h.term WHERE t.parent IS NOT NULL
)
TABLE history
$function$;

-- A term's watermark: this node has all of the term's commits with a lower ticket. The undo log keeps the other commits for as long as the
-- term is the latest.
CREATE OR REPLACE FUNCTION pgaa.watermark_of(wanted int8) RETURNS int8 LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN coalesce((SELECT u.watermark FROM pgaa.undo_log AS u WHERE u.term = wanted ORDER BY u.ticket DESC LIMIT 1), 0);
END
$function$;

-- A new home calls it before it takes writes. `missing` is as in pgaa.term. Idempotent.
CREATE OR REPLACE FUNCTION pgaa.record_history(home int8, number int8, missing int4) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
#variable_conflict use_variable
DECLARE
    id int8 := pgaa.incident_id('term', home::text, ARRAY[pgaa.own_number()::text], number::text);
    parent pgaa.term;
    watermark int8;
BEGIN
    -- Servers with the module of 0.6.0 may lack the tables.
    IF home = 0 AND NOT pgaa.has_one_writer() OR (pgaa.latest_term(home)).id IS NULL AND NOT pgaa.do_all_run_module(9) THEN
        RETURN;
    END IF;
    PERFORM pgaa.lock_home(home);
    parent := pgaa.latest_term(home);
    IF parent.id IS DISTINCT FROM id THEN
        IF parent.number >= number AND pgaa.origin_of(parent.node) IS NOT NULL THEN
            RAISE EXCEPTION 'another node has taken this home';
        END IF;
        watermark := pgaa.watermark_of(parent.id);
        INSERT INTO pgaa.term
        SELECT id, home, coalesce(parent.era + (parent.number >= number)::int4, 0), number, pgaa.own_number(), parent.id,
               pg_catalog.int8multirange(pg_catalog.int8range(0, watermark))
               + coalesce(pg_catalog.range_agg(pg_catalog.int8range(u.ticket, u.ticket, '[]')), '{}'), missing
          FROM pgaa.undo_log AS u WHERE u.term = parent.id AND u.ticket >= watermark;
        PERFORM pgaa.invalidate_relation('pgaa.term'::regclass);
    END IF;
    PERFORM pgaa.start_undo_log(home, number, id);
END
$function$;

-- Records the open terms among these homes that have begun while a server had an older module.
CREATE OR REPLACE FUNCTION pgaa.record_first_terms(homes int8[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.record_history(h.home, l.lease[1], NULL)
       FROM pg_catalog.unnest(homes) AS h(home), pgaa.enter_site_phase(0, 9, 0, h.home, false) AS l(lease)
      WHERE l.lease[2] = 2 AND (pgaa.latest_term(h.home)).id IS NULL;
END
$function$;

-- The late commits that their home has yet to replay or withdraw.
CREATE OR REPLACE FUNCTION pgaa.pending_commits() RETURNS TABLE (home int8, era int4, number int8, late pgaa.late_commit)
    LANGUAGE sql STABLE AS $function$
SELECT t.home, t.era, t.number, c FROM pgaa.late_commit AS c JOIN pgaa.term AS t ON t.id = c.term
 WHERE NOT EXISTS (SELECT FROM pgaa.late_outcome AS o WHERE o.late_commit = c.id)
$function$;

CREATE OR REPLACE FUNCTION pgaa.late_commit_id(term int8, ticket int8) RETURNS int8 LANGUAGE sql STABLE
    RETURN ('x' || pg_catalog.left(pg_catalog.md5(term::text || '/' || ticket::text), 12))::bit(48)::int8;

-- The entries of the undo log that are only needed until all members have applied them.
CREATE OR REPLACE FUNCTION pgaa.expiring_undo_log() RETURNS TABLE (place tid, writer xid) LANGUAGE sql STABLE AS $function$
SELECT u.ctid, u.xmin
  -- In the condition below, these functions could run for each entry.
  FROM (SELECT r.id, CASE WHEN pgaa.is_superseded(r.id) THEN 9223372036854775807 ELSE pgaa.watermark_of(r.id) END
          FROM pgaa.term AS r OFFSET 0) AS t(id, bound)
 CROSS JOIN LATERAL (
       SELECT e.ctid, e.xmin, e.ticket FROM pgaa.undo_log AS e
        WHERE e.term = t.id AND e.ticket < t.bound
        ORDER BY e.ticket OFFSET 0) AS u
 WHERE (t.id, u.ticket) NOT IN (SELECT c.term, c.ticket FROM pgaa.late_commit AS c)
$function$;

-- Has a withdrawn commit an open incident? The incident lists the late commits that followed, so those must not expire yet.
CREATE OR REPLACE FUNCTION pgaa.has_undecided_withdrawal() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM pgaa.open_incidents() AS i JOIN pgaa.late_commit AS c ON c.id = i.id);
END
$function$;

-- Deletes a batch of the entries that no term can undo or replay any more. All members have applied the transactions before `horizon`, and
-- the terms that they had begun until then are known here. Returns whether it has finished.
CREATE OR REPLACE FUNCTION pgaa.expire_undo_log(horizon xid) RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    -- A pending commit may depend on one that was withdrawn.
    WITH settled AS (DELETE FROM pgaa.late_outcome AS o
                      WHERE pg_catalog.age(o.xmin) > pg_catalog.age(horizon) AND NOT EXISTS (SELECT FROM pgaa.pending_commits())
                        AND NOT pgaa.has_undecided_withdrawal()
                  RETURNING o.late_commit),
         changes AS (DELETE FROM pgaa.saved_change AS s USING settled AS o WHERE s.late_commit = o.late_commit),
         commits AS (DELETE FROM pgaa.late_commit AS c USING settled AS o WHERE c.id = o.late_commit RETURNING c.term, c.ticket)
    DELETE FROM pgaa.undo_log AS u USING commits AS c WHERE (u.term, u.ticket) = (c.term, c.ticket);
    DELETE FROM pgaa.undo_log AS u WHERE u.ctid = ANY (ARRAY(
        SELECT e.place FROM pgaa.expiring_undo_log() AS e WHERE pg_catalog.age(e.writer) > pg_catalog.age(horizon) LIMIT 20000));
    RETURN NOT FOUND;
END
$function$;
