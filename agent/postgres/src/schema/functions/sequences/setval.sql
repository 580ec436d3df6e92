-- Tools that load rows with their keys end with setval(max(id)). Each node stays in its range, and continues behind
-- the highest value that the table has there.

-- The last value that a sequence has given, or the one before its next.
CREATE OR REPLACE FUNCTION pgaa.given_value(sequence oid) RETURNS int8 LANGUAGE plpgsql AS $function$
DECLARE
    given int8;
BEGIN
    EXECUTE pg_catalog.format('SELECT greatest(s.last_value, -9223372036854775807) - CASE WHEN s.is_called THEN 0 ELSE 1 END FROM %s AS s', sequence::regclass)
       INTO given;
    RETURN given;
END
$function$;

-- The definition of a sequence, if each node has a range of it; else NULL.
CREATE OR REPLACE FUNCTION pgaa.ranged_sequence(wanted oid) RETURNS pg_catalog.pg_sequence LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (SELECT s FROM pg_catalog.pg_sequence AS s
              JOIN pgaa.sequence_range AS r ON r.sequence = s.seqrelid
             WHERE s.seqrelid = wanted AND pgaa.is_range(s.seqmin, s.seqmax));
END
$function$;

-- Moves a sequence behind `given` and behind the values in its columns, as far as they are in this node's range. One that
-- is further already stays where it is.
CREATE OR REPLACE FUNCTION pgaa.advance_sequence(sequence oid, given int8) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    own pg_catalog.pg_sequence := pgaa.ranged_sequence(sequence);
    highest int8;
BEGIN
    IF own IS NULL THEN
        PERFORM pgaa.advance_counter(s.seqrelid, greatest(given, pgaa.highest_loaded(s))) FROM pg_catalog.pg_sequence AS s
          WHERE s.seqrelid = sequence AND pgaa.is_shared(sequence);
        RETURN;
    END IF;
    highest := greatest(pgaa.highest_value(sequence, own.seqmin, own.seqmax),
                        CASE WHEN given BETWEEN own.seqmin AND own.seqmax THEN given END);
    IF highest > pgaa.given_value(sequence) THEN
        PERFORM pg_catalog.setval(sequence, highest);
    END IF;
END
$function$;

-- May a value that is set stand for keys in any range below it, in columns that the catalog doesn't name? Not if a node has given it,
-- and not if this transaction reserves a block: setval(s, nextval(s) + 100).
CREATE OR REPLACE FUNCTION pgaa.hides_loaded_keys(own pg_catalog.pg_sequence, given int8) RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    IF given < 255 OR EXISTS (SELECT FROM pgaa.fed_columns(own.seqrelid)) THEN
        RETURN false;
    ELSIF given NOT BETWEEN own.seqmin AND own.seqmax THEN
        RETURN pgaa.highest_used(own.seqrelid, given, given) IS NULL;
    END IF;
    RETURN given > pgaa.given_value(own.seqrelid) AND NOT EXISTS (
        SELECT FROM pg_catalog.pg_locks AS l
         WHERE l.pid = pg_catalog.pg_backend_pid() AND l.relation = own.seqrelid AND l.mode = 'RowExclusiveLock'
           AND NOT EXISTS (SELECT FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = own.seqrelid AND pg_catalog.age(a.xmin) <= 0));
END
$function$;

-- advance_sequence() on all nodes.
CREATE OR REPLACE FUNCTION pgaa.advance_everywhere(sequence oid, given int8) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    own pg_catalog.pg_sequence := pgaa.ranged_sequence(sequence);
    is_honoured boolean := false;
BEGIN
    IF pgaa.hides_loaded_keys(own, given) THEN
        is_honoured := pgaa.skip_values(sequence, given);
        own := pgaa.ranged_sequence(sequence);
    END IF;
    -- Whoever has not loaded a row with this value may expect the next one.
    IF NOT is_honoured AND given > 1 AND given NOT BETWEEN own.seqmin - 1 AND own.seqmax
       AND pgaa.highest_used(sequence, given, given) IS NULL THEN
        RAISE WARNING 'the sequence % stays between % and % on this node', sequence::regclass, own.seqmin, own.seqmax
            USING DETAIL = pg_catalog.format('Each node has a range of its values. The node whose range has %s, if any, continues there.', given),
                  HINT = 'To begin with a certain value, create the sequence with START WITH.';
    END IF;
    PERFORM pgaa.advance_sequence(sequence, given), pgaa.send_value(sequence, given);
END
$function$;

-- The same on the other nodes.
CREATE OR REPLACE FUNCTION pgaa.send_value(sequence oid, given int8) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    sent uuid;
BEGIN
    INSERT INTO pgaa.sequence_value AS v (name, given) VALUES (sequence::regclass::text, given) RETURNING v.id INTO sent;
    DELETE FROM pgaa.sequence_value AS v WHERE v.id = sent;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.value_arrives() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.advance_sequence(pg_catalog.to_regclass(NEW.name), NEW.given);
    RETURN NEW;
END
$function$;

-- Passes a value of setval() on to all nodes. Returns whether that is all, because it is outside this node's range.
-- Only the server module calls it, after it has checked the privilege.
CREATE OR REPLACE FUNCTION pgaa.share_value(sequence regclass, value int8, is_called boolean) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    own pg_catalog.pg_sequence := pgaa.ranged_sequence(sequence);
BEGIN
    IF (SELECT u.last_value < 0 FROM pgaa.schema_lease_until AS u) THEN
        RETURN false;
    ELSIF own IS NULL OR value < 1 THEN
        PERFORM pgaa.send_value(h.sequence::oid, greatest(least(value::numeric - CASE WHEN is_called THEN 0 ELSE h.step END, 9223372036854775807),
                                                   -9223372036854775807)::int8)
           FROM pgaa.shared_sequence AS h WHERE h.sequence = share_value.sequence::oid::int8;
        RETURN false;
    END IF;
    -- pg_restore --data-only finds the keys in place. Reading the sequence must leave no lock: see hides_loaded_keys().
    IF (pgaa.own_position(own, 0, false)).first IS NULL AND NOT EXISTS (SELECT FROM pgaa.fed_columns(sequence)) THEN
        PERFORM pgaa.skip_restored_keys(ARRAY[sequence::oid], ARRAY(SELECT pgaa.replicable_tables()), value);
    END IF;
    PERFORM pgaa.advance_everywhere(sequence, value - CASE WHEN is_called THEN 0 ELSE 1 END);
    own := pgaa.ranged_sequence(sequence);
    RETURN value NOT BETWEEN own.seqmin AND own.seqmax;
END
$function$;

-- Server modules up to version 3 call this instead of setval() in applications' queries, and replace this body.
CREATE OR REPLACE FUNCTION pgaa.set_value(sequence regclass, value int8, is_called boolean) RETURNS int8
    LANGUAGE plpgsql STRICT AS $function$
BEGIN
    RETURN pg_catalog.setval(sequence, value, is_called);
END
$function$;
