-- A consumer's position has a term's number in its upper 16 bits, and an LSN of that term's node in the others. A cut says for each author
-- how far its transactions precede a position, and so means the same on all nodes. docs/design/feeds.md

-- The module replaces the body. Reads up to 32 MB of the WAL, and returns where it has stopped, followed by the three arrays of
-- pgaa.feed_step. The first entry of each origin is its position at `after`.
CREATE OR REPLACE FUNCTION pgaa.scan_commits(after int8, upto int8) RETURNS int8[] LANGUAGE plpgsql STRICT AS 'BEGIN RETURN NULL; END';

CREATE OR REPLACE FUNCTION pgaa.lsn_number(lsn pg_lsn) RETURNS int8 LANGUAGE sql IMMUTABLE RETURN (lsn - '0/0')::int8;

CREATE OR REPLACE FUNCTION pgaa.own_digits() RETURNS text LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT n.digits FROM pgaa.stream_nodes() AS n WHERE n.origin = 0);
END
$function$;

-- The origins of the mesh's nodes, also of removed ones.
CREATE OR REPLACE FUNCTION pgaa.author_origins() RETURNS TABLE (origin int8, author text) LANGUAGE sql STABLE AS $function$
SELECT o.roident::int8, m.parts[1]
  FROM pg_catalog.pg_replication_origin AS o, pg_catalog.regexp_match(o.roname, '^pgl_.*?_pgaa[_]([0-9a-f]{8})_') AS m(parts)
 WHERE m.parts IS NOT NULL
$function$;

-- This node's commits after an LSN, as a row of pgaa.feed_step without its term.
CREATE OR REPLACE FUNCTION pgaa.read_step(after int8, upto int8) RETURNS pgaa.feed_step LANGUAGE plpgsql AS $function$
DECLARE
    numbers int8[] := pgaa.scan_commits(after, upto);
    commits int4 := pg_catalog.cardinality(numbers) / 3;
    step pgaa.feed_step;
BEGIN
    step.recorded := numbers[1];
    step.authors := (SELECT coalesce(pg_catalog.jsonb_object_agg(a.origin, a.author), '{}') FROM pgaa.author_origins() AS a);
    step.ends := numbers[2:commits + 1];
    step.origins := numbers[commits + 2:2 * commits + 1];
    step.author_ends := numbers[2 * commits + 2:];
    RETURN step;
END
$function$;

-- How far this node had applied the other nodes at one of its LSNs. The first commit of each author after that LSN shows it.
CREATE OR REPLACE FUNCTION pgaa.applied_before(lsn int8) RETURNS jsonb LANGUAGE plpgsql AS $function$
DECLARE
    silent jsonb := (SELECT coalesce(pg_catalog.jsonb_object_agg(a.author, pgaa.lsn_number(s.remote_lsn)), '{}')
                       FROM pgaa.author_origins() AS a JOIN pg_catalog.pg_replication_origin_status AS s ON s.local_id::int8 = a.origin);
    upto int8 := pgaa.lsn_number(pgaa.flush_wal());
    known jsonb := '{}';
    step pgaa.feed_step;
BEGIN
    WHILE lsn < upto AND NOT known ?& ARRAY(SELECT pg_catalog.jsonb_object_keys(silent)) LOOP
        step := pgaa.read_step(lsn, upto);
        known := (SELECT coalesce(pg_catalog.jsonb_object_agg(f.author, f.author_end), '{}')
                    FROM (SELECT step.authors ->> c.origin::text, pg_catalog.min(c.author_end)
                            FROM ROWS FROM (pg_catalog.unnest(step.origins), pg_catalog.unnest(step.author_ends)) AS c(origin, author_end)
                           GROUP BY c.origin) AS f(author, author_end)
                   WHERE f.author IS NOT NULL) || known;
        lsn := step.recorded;
    END LOOP;
    RETURN silent || known;
END
$function$;

-- The cut at an LSN of a term. Beyond the recorded steps, only the term's own node can compute it.
CREATE OR REPLACE FUNCTION pgaa.cut_at(term pgaa.feed_term, lsn int8) RETURNS jsonb LANGUAGE plpgsql AS $function$
DECLARE
    unrecorded jsonb := CASE WHEN lsn > term.recorded THEN pgaa.applied_before(lsn) END;
BEGIN
    RETURN (
        SELECT pg_catalog.jsonb_object_agg(m.author, m.author_end)
          FROM (SELECT e.author, pg_catalog.max(e.author_end)
                  FROM (SELECT c.key, c.value::int8 FROM pg_catalog.jsonb_each_text(term.cut) AS c
                         UNION ALL
                        SELECT c.key, c.value::int8 FROM pg_catalog.jsonb_each_text(unrecorded) AS c
                         UNION ALL
                        SELECT term.node, lsn
                         UNION ALL
                        SELECT s.authors ->> o.origin::text, o.author_end
                          FROM pgaa.feed_step AS s,
                               LATERAL (SELECT c.origin, pg_catalog.max(c.author_end)
                                          FROM ROWS FROM (pg_catalog.unnest(s.ends), pg_catalog.unnest(s.origins), pg_catalog.unnest(s.author_ends))
                                               AS c(own_end, origin, author_end)
                                         WHERE c.own_end <= lsn GROUP BY c.origin) AS o(origin, author_end)
                         WHERE (s.feed, s.number, s.node) = (term.feed, term.number, term.node)
                           AND s.recorded <= coalesce((SELECT pg_catalog.min(n.recorded) FROM pgaa.feed_step AS n
                                                        WHERE (n.feed, n.number, n.node) = (term.feed, term.number, term.node) AND n.recorded > lsn), lsn)
                       ) AS e(author, author_end)
                 WHERE e.author IS NOT NULL GROUP BY e.author) AS m(author, author_end));
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.feed_position(number int4, lsn int8) RETURNS int8 LANGUAGE sql IMMUTABLE RETURN (number::int8 << 48) + lsn;

-- A feed's latest term, or the latest with this number. Two terms can have the same number if the node of the first failed right after
-- starting it.
CREATE OR REPLACE FUNCTION pgaa.latest_feed_term(wanted int8, wanted_number int4 DEFAULT NULL) RETURNS pgaa.feed_term
    LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT t FROM pgaa.feed_term AS t WHERE t.feed = wanted AND t.number = coalesce(wanted_number, t.number)
             ORDER BY t.number DESC, t.started_at DESC LIMIT 1);
END
$function$;

-- The latest term in which the consumer has confirmed a position.
CREATE OR REPLACE FUNCTION pgaa.confirmed_feed_term(wanted int8) RETURNS pgaa.feed_term LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT t FROM pgaa.feed_term AS t WHERE t.feed = wanted AND t.is_confirmed ORDER BY t.number DESC, t.started_at DESC LIMIT 1);
END
$function$;

-- Records that the consumer has confirmed everything before this LSN of one of this node's terms, and deletes what only earlier positions
-- need.
CREATE OR REPLACE FUNCTION pgaa.confirm_feed(term pgaa.feed_term, lsn int8) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    new_cut jsonb;
BEGIN
    IF lsn < term.confirmed OR lsn = term.confirmed AND term.is_confirmed THEN
        RETURN;
    END IF;
    new_cut := pgaa.cut_at(term, lsn);
    UPDATE pgaa.feed_term AS t
       SET confirmed = lsn, is_confirmed = true, cut = new_cut, recorded = greatest(t.recorded, lsn), read_at = pg_catalog.clock_timestamp()
     WHERE (t.feed, t.number, t.node) = (term.feed, term.number, term.node) AND t.confirmed <= lsn;
    DELETE FROM pgaa.feed_term AS t WHERE t.feed = term.feed AND t.number < term.number;
    DELETE FROM pgaa.feed_step AS s WHERE s.feed = term.feed AND (s.number, s.recorded) <= (term.number, lsn);
    DELETE FROM pgaa.feed_row AS r WHERE r.feed = term.feed AND (r.number < term.number OR r.number = term.number AND r.sent_before <= lsn);
END
$function$;
