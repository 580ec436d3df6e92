-- Two nodes can reach the same rows by different changes. So a node that takes over a feed sends the contested rows again.
-- docs/design/feeds.md

-- The module replaces these three bodies. The first returns the hash by which a sender recognises the key.
CREATE OR REPLACE FUNCTION pgaa.hash_key(relation oid, key text[]) RETURNS int8 LANGUAGE plpgsql STRICT AS 'BEGIN RETURN NULL; END';

-- The message that resend_row() would write for the step `withhold`.
CREATE OR REPLACE FUNCTION pgaa.withholding_message(relation oid, key text[]) RETURNS bytea LANGUAGE plpgsql STRICT AS 'BEGIN RETURN NULL; END';

-- Writes the present version of a row into the WAL, for the stream of one term. `step` is update, replace or withhold. Returns false if it
-- has sent a delete. That delete may overtake an insert, so a later call with the step `restore` sends the row if it exists.
CREATE OR REPLACE FUNCTION pgaa.resend_row(relation oid, key text[], stream int8, step text) RETURNS boolean
    LANGUAGE plpgsql STRICT AS 'BEGIN RETURN false; END';

-- Can two rows with different keys violate a unique or exclusion constraint?
CREATE OR REPLACE FUNCTION pgaa.may_collide(relation oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT pg_catalog.count(*) > 1 FROM pg_catalog.pg_index AS x WHERE x.indrelid = relation AND (x.indisunique OR x.indisexclusion));
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.stream_id(term pgaa.feed_term) RETURNS int8 LANGUAGE sql IMMUTABLE RETURN term.feed # term.number::int8;

-- Marks rows as contested, if this node has a feed's slot. `keys` has the same format as in suspects_name.sql.
CREATE OR REPLACE FUNCTION pgaa.note_contested(keys json, may_be_missing boolean) RETURNS void
    LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    INSERT INTO pgaa.contested_row AS c
    SELECT DISTINCT pg_catalog.md5(k."table" || k.key::text)::uuid, k."table", k.key, note_contested.may_be_missing
      FROM pg_catalog.json_to_recordset(keys) AS k("table" text, key text[])
     WHERE k.key <> '{}' AND EXISTS (SELECT FROM pgaa.feed_slot) ORDER BY 1
        ON CONFLICT (id) DO UPDATE SET may_be_missing = c.may_be_missing OR excluded.may_be_missing;
END
$function$;

-- Call it before rows are repaired. A consumer that has moved from this node to another may have the wrong versions of them, so they are
-- queued for its new node to resend.
CREATE OR REPLACE FUNCTION pgaa.note_repairs(relation text, keys json) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.note_contested(pg_catalog.json_agg(pg_catalog.json_build_object('table', relation, 'key', k.key)), true)
       FROM pg_catalog.json_array_elements(keys) AS k(key);
    INSERT INTO pgaa.feed_row (feed, number, id, is_due, relation, key, may_be_missing)
    SELECT t.feed, t.number, pg_catalog.gen_random_uuid(), true, note_repairs.relation, ARRAY(SELECT pg_catalog.json_array_elements_text(k.key)), true
      FROM pgaa.feed_slot AS s, pgaa.latest_feed_term(s.feed) AS t, pg_catalog.json_array_elements(keys) AS k(key)
     WHERE s.has_served AND t.node <> pgaa.own_digits();
END
$function$;

-- Queues a key to be resent. The sender calls it when a row of doubtful_keys() changes to this key. `texts` are in hexadecimal.
CREATE OR REPLACE FUNCTION pgaa.queue_feed_row(wanted int8, wanted_number int4, target oid, texts text[]) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    INSERT INTO pgaa.feed_row (feed, number, id, is_due, relation, key, may_be_missing)
    SELECT wanted, wanted_number, pg_catalog.gen_random_uuid(), true, n.name,
           ARRAY(SELECT pg_catalog.convert_from(pg_catalog.decode(t.digits, 'hex'), pg_catalog.getdatabaseencoding())
                   FROM pg_catalog.unnest(texts) AS t(digits)), true
      FROM pgaa.name_of(target) AS n(name) WHERE n.name IS NOT NULL;
    RETURN true;
END
$function$;

-- Call it in the transaction that undoes a late commit. The sender then omits rows without a key from both the commit and the undo.
CREATE OR REPLACE FUNCTION pgaa.note_undone(logged pgaa.undo_log) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    epoch_us int8 := extract(epoch FROM timestamptz '2000-01-01 00:00+00') * 1000000;
BEGIN
    INSERT INTO pgaa.undone_commit
    SELECT extract(epoch FROM c.at) * 1000000 - epoch_us, pgaa.applied_commit_us() - epoch_us
      FROM pgaa.undo_log AS u, pg_catalog.pg_xact_commit_timestamp(u.xmin) AS c(at)
     WHERE (u.term, u.ticket) = (logged.term, logged.ticket) AND c.at IS NOT NULL AND EXISTS (SELECT FROM pgaa.feed_slot)
        ON CONFLICT DO NOTHING;
END
$function$;

-- A row stays contested while it waits for the row check, or while a slot of this node could still decode its last conflict.
CREATE OR REPLACE FUNCTION pgaa.expire_contested_rows() RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    horizon int4 := (SELECT coalesce(pg_catalog.max(pg_catalog.age(r.catalog_xmin)), -1)
                       FROM pgaa.consumer_slots() AS s JOIN pg_catalog.pg_replication_slots AS r ON r.slot_name::text = s.name WHERE s.feed IS NOT NULL);
BEGIN
    DELETE FROM pgaa.contested_row AS d WHERE d.id IN (
        SELECT c.id FROM pgaa.contested_row AS c
         WHERE pg_catalog.age(c.xmin) > horizon
           AND NOT EXISTS (SELECT FROM pgaa.suspects AS s WHERE s.relation = c.relation AND s.key = c.key)
           AND NOT EXISTS (SELECT FROM pgaa.conflict_inbox AS i WHERE i.suspects IS NOT NULL)
           FOR UPDATE OF c SKIP LOCKED);
    DELETE FROM pgaa.undone_commit AS u WHERE pg_catalog.age(u.xmin) > horizon;
    DELETE FROM pgaa.feed_row AS r USING pgaa.feed_term AS t
     WHERE (t.feed, t.number, t.node) = (r.feed, r.number, pgaa.own_digits()) AND NOT r.is_due
       AND NOT EXISTS (SELECT FROM pgaa.contested_row AS c WHERE c.id = r.id);
END
$function$;

-- Tells the next term's node which rows this node may have wrong.
CREATE OR REPLACE FUNCTION pgaa.share_contested_rows(term pgaa.feed_term) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    INSERT INTO pgaa.feed_row (feed, number, id, is_due, relation, key, may_be_missing)
    SELECT term.feed, term.number, c.id, false, c.relation, c.key, true FROM pgaa.contested_row AS c
     WHERE c.may_be_missing
       AND NOT EXISTS (SELECT FROM pgaa.feed_row AS r WHERE (r.feed, r.number, r.id, r.is_due) = (term.feed, term.number, c.id, false));
END
$function$;

-- Queues the rows that a new term must resend: those that the consumer may have received in a wrong version before `lsn` of the former
-- term, this node's contested rows, and the rows of late commits, which the former node may have applied.
CREATE OR REPLACE FUNCTION pgaa.queue_feed_rows(term pgaa.feed_term, former pgaa.feed_term, lsn int8) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    INSERT INTO pgaa.feed_row (feed, number, id, is_due, relation, key, may_be_missing)
    SELECT term.feed, term.number, pg_catalog.md5(e.relation || e.key::text)::uuid, true, e.relation, e.key, pg_catalog.bool_or(e.may_be_missing)
      FROM (SELECT r.relation, r.key, r.may_be_missing FROM pgaa.feed_row AS r
             WHERE (r.feed, r.number) = (former.feed, former.number) AND (r.sent_before IS NULL OR r.sent_before > lsn)
             UNION ALL
            SELECT c.relation, c.key, c.may_be_missing FROM pgaa.contested_row AS c
             UNION ALL
            SELECT s.relation, pgaa.key_in(r.fields, pg_catalog.to_regclass(s.relation)), true
              FROM pgaa.saved_change AS s, LATERAL (VALUES (s.old_row), (s.new_row)) AS r(fields) WHERE r.fields IS NOT NULL) AS e
     WHERE e.key <> '{}' GROUP BY e.relation, e.key;
END
$function$;

-- Lists the rows of which the consumer may have a wrong version at `lsn`. If a table may_collide(), each row gets a line with an x and its
-- withholding_message(). It is also queued again, because the stream may start after its last message. Any other table gets one line: its
-- OID, the number of key columns, those columns, and the hashes of the keys that may be missing.
CREATE OR REPLACE FUNCTION pgaa.doubtful_keys(term pgaa.feed_term, lsn int8) RETURNS SETOF text LANGUAGE plpgsql AS $function$
DECLARE
    name text;
    target oid;
BEGIN
    FOR name IN SELECT DISTINCT r.relation FROM pgaa.feed_row AS r WHERE (r.feed, r.number) = (term.feed, term.number) AND r.is_due LOOP
        BEGIN
            target := pg_catalog.to_regclass(pgaa.present_name(name));
            IF pgaa.may_collide(target) THEN
                RETURN QUERY
                UPDATE pgaa.feed_row AS r SET state = 'queued', sent_before = NULL
                 WHERE (r.feed, r.number, r.relation) = (term.feed, term.number, name) AND r.is_due AND (r.sent_before IS NULL OR r.sent_before > lsn)
             RETURNING 'x' || pg_catalog.encode(pgaa.withholding_message(target, r.key), 'hex');
                CONTINUE;
            END IF;
            RETURN QUERY
            SELECT pg_catalog.concat_ws(' ', x.indrelid, x.indnkeyatts, pg_catalog.array_to_string(x.indkey[0:x.indnkeyatts - 1], ' '), (
                       SELECT pg_catalog.string_agg(pgaa.hash_key(x.indrelid, r.key)::text, ' ') FROM pgaa.feed_row AS r
                        WHERE (r.feed, r.number, r.relation) = (term.feed, term.number, name) AND r.is_due AND r.may_be_missing
                          AND (r.sent_before IS NULL OR r.sent_before > lsn)))
              FROM pg_catalog.pg_index AS x WHERE x.indexrelid = pgaa.key_index(target);
        EXCEPTION WHEN data_exception THEN
            -- The key's type has changed since the row was queued.
            CONTINUE;
        END;
    END LOOP;
END
$function$;

-- The agent calls it. Sends queued rows of this node's terms for a tenth of a second, and returns whether to call it again at once.
CREATE OR REPLACE FUNCTION pgaa.resend_feed_rows() RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '10ms' AS $function$
DECLARE
    one record;
    target oid;
    step text;
    is_sent boolean;
    has_sent boolean := false;
BEGIN
    UPDATE pgaa.feed_row AS r SET sent_before = pgaa.lsn_number(pg_catalog.pg_current_wal_insert_lsn()) FROM pgaa.feed_term AS t
     WHERE (t.feed, t.number, t.node) = (r.feed, r.number, pgaa.own_digits()) AND r.state = 'sent' AND r.sent_before IS NULL;
    -- The random order keeps locked rows from holding up the others. If a table's rows may collide, the consumer must receive the deletes
    -- of all queued rows before any of them is resent.
    FOR one IN SELECT r.*, pgaa.stream_id(t) AS stream FROM pgaa.feed_row AS r
                 JOIN pgaa.feed_term AS t ON (t.feed, t.number, t.node) = (r.feed, r.number, pgaa.own_digits())
                WHERE r.is_due AND r.state <> 'sent'
                  AND (r.state <> 'withheld' OR (r.feed, r.number, r.relation) NOT IN (
                           SELECT DISTINCT q.feed, q.number, q.relation FROM pgaa.feed_row AS q WHERE q.is_due AND q.state = 'queued'))
                ORDER BY pg_catalog.random() LIMIT 5000 LOOP
        BEGIN
            target := pg_catalog.to_regclass(pgaa.present_name(one.relation));
            step := CASE WHEN one.state = 'deleted' THEN 'restore' WHEN one.state = 'queued' AND pgaa.may_collide(target) THEN 'withhold'
                         WHEN one.state = 'withheld' OR one.may_be_missing THEN 'replace' ELSE 'update' END;
            is_sent := pgaa.resend_row(target, one.key, one.stream, step);
        EXCEPTION
            WHEN lock_not_available THEN is_sent := false; one.id := NULL;
            WHEN data_exception OR undefined_table THEN is_sent := true;
        END;
        -- The state is compared because a new stream may have queued the row again.
        UPDATE pgaa.feed_row AS r SET state = CASE WHEN is_sent IS NOT FALSE THEN 'sent' WHEN step = 'withhold' THEN 'withheld' ELSE 'deleted' END
         WHERE (r.feed, r.number, r.id, r.is_due, r.state) = (one.feed, one.number, one.id, true, one.state);
        has_sent := has_sent OR FOUND AND (one.state <> 'deleted' OR is_sent IS NOT FALSE);
        EXIT WHEN has_sent AND pg_catalog.clock_timestamp() > pg_catalog.now() + interval '100 ms'
               OR pg_catalog.clock_timestamp() > pg_catalog.now() + interval '1 s';
    END LOOP;
    RETURN has_sent;
END
$function$;
