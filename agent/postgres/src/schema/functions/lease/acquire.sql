-- How a transaction gets the schema lease. docs/design/schema-lease.md

-- Unlike nextval() it leaves lastval() alone, and two sessions may get the same value.
CREATE OR REPLACE FUNCTION pgaa.count_up(counter regclass) RETURNS int8 LANGUAGE plpgsql AS $function$
BEGIN
    RETURN pg_catalog.setval(counter, coalesce(pg_catalog.pg_sequence_last_value(counter), 0) OPERATOR(pg_catalog.+) 1);
END
$function$;

-- The lease that this node has now, or NULL. An end that is too far away was written before the clock
-- was set back. Every schema change asks this several times: so it is in PL/pgSQL, which keeps the plan, and has no
-- settings of its own. Those who call it have them.
CREATE OR REPLACE FUNCTION pgaa.schema_lease_held() RETURNS int8 LANGUAGE plpgsql VOLATILE AS $function$
BEGIN
    RETURN CASE WHEN pg_catalog.pg_sequence_last_value('pgaa.schema_lease_until')
                     - (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000000)::int8 BETWEEN 1 AND 10000000
                THEN pg_catalog.pg_sequence_last_value('pgaa.schema_lease_term') END;
END
$function$;

-- Why the lease did not come, with the next step. A transaction of a higher isolation level may see an
-- old row, or none.
CREATE OR REPLACE FUNCTION pgaa.schema_lease_hint() RETURNS text
    LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $function$
SELECT CASE WHEN NOT EXISTS (
                 SELECT FROM pg_catalog.pg_stat_activity AS a
                   JOIN pg_catalog.pg_roles AS r ON r.oid = a.usesysid AND r.rolsuper
                  WHERE a.application_name LIKE 'pgaa-agent%')
            THEN 'pgaa-agent does not run on this node: systemctl start pgaa-agent'
            ELSE coalesce(
                 (SELECT o.text FROM pgaa.schema_lease_obstacle AS o
                   WHERE o.noted_at > pg_catalog.clock_timestamp() - interval '10 s'),
                 'See what holds it up: pgaa-agent status')
       END
$function$;

-- Ends the idle session by which the agent waits for this. It runs no statement, holds no snapshot, and
-- notices its end at once.
CREATE OR REPLACE FUNCTION pgaa.wake_schema_lease() RETURNS void
    LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $function$
SELECT pg_catalog.pg_stat_clear_snapshot();
SELECT pg_catalog.pg_terminate_backend(a.pid)
  FROM pg_catalog.pg_stat_activity AS a
  JOIN pg_catalog.pg_roles AS r ON r.oid = a.usesysid AND r.rolsuper
 WHERE a.application_name = 'pgaa-agent: waits for schema changes' AND a.state = 'idle'
   AND a.datname = pg_catalog.current_database()
$function$;

-- Does this transaction hold a lock that a schema change of another node waits for? That one has to come first.
CREATE OR REPLACE FUNCTION pgaa.holds_up_schema_change() RETURNS boolean
    LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $function$
SELECT pg_catalog.pg_stat_clear_snapshot();
SELECT EXISTS (
       SELECT FROM pg_catalog.pg_locks AS l
         JOIN pg_catalog.pg_stat_activity AS a ON a.pid = l.pid AND a.backend_type ~ '^pglogical apply'
        WHERE NOT l.granted AND l.locktype = 'relation' AND l.mode <> 'RowExclusiveLock'
          AND pg_catalog.pg_backend_pid() = ANY (pg_catalog.pg_blocking_pids(l.pid)))
$function$;

-- Call it before and after a wait for a stream. The module replaces this body (agent/module/src/session/index_builds.rs).
CREATE OR REPLACE FUNCTION pgaa.unblock_index_builds(waits boolean) RETURNS void LANGUAGE plpgsql STRICT AS 'BEGIN END';

-- Returns the lease under which the transaction may change the schema, or 0 where changes are not
-- replicated. Waits 30 s for it. What is `written` is checked at COMMIT. Before DROP INDEX CONCURRENTLY a transaction must
-- not have written anything.
CREATE OR REPLACE FUNCTION pgaa.need_schema_lease(written boolean DEFAULT true) RETURNS int8 LANGUAGE plpgsql AS $function$
DECLARE
    began timestamptz;
    looks int4 := 0;
    term int8 := (SELECT c.term FROM pgaa.schema_commit AS c);
BEGIN
    IF term IS NOT NULL THEN
        RETURN term;
    END IF;
    LOOP
        term := pgaa.schema_lease_held();
        IF term IS NULL THEN
            IF (SELECT u.last_value < 0 FROM pgaa.schema_lease_until AS u) THEN
                RETURN 0;
            END IF;
        ELSE
            -- The agent may be giving the lease back, and then this waits until it has. The lock must not stay in that case: the
            -- agent would take this for a change that goes on.
            BEGIN
                LOCK TABLE pgaa.schema_lease_use IN ROW EXCLUSIVE MODE;
                term := pgaa.schema_lease_held();
                IF term IS NULL THEN
                    RAISE EXCEPTION 'given back' USING ERRCODE = 'PGAA1';
                END IF;
            EXCEPTION WHEN SQLSTATE 'PGAA1' THEN
                NULL;
            END;
            IF term IS NOT NULL THEN
                PERFORM pgaa.count_up('pgaa.schema_lease_uses');
                -- Migrations run SET CONSTRAINTS ALL IMMEDIATE before they alter a table whose rows they have changed.
                SET CONSTRAINTS pgaa.confirm_lease DEFERRED;
                INSERT INTO pgaa.schema_commit (term, after, node, ordinal, known)
                SELECT term, a.last_value, l.node, l.ordinal, pgaa.known_changes() - l.node::text
                  FROM pgaa.local AS l, pgaa.schema_lease_after AS a
                 WHERE written;
                RETURN term;
            END IF;
        END IF;
        IF began IS NULL THEN
            began := pg_catalog.clock_timestamp();
            LOCK TABLE pgaa.schema_lease_use IN ROW SHARE MODE;
        ELSIF pg_catalog.clock_timestamp() > began + interval '30 s' THEN
            RAISE EXCEPTION USING
                ERRCODE = 'lock_not_available',
                MESSAGE = 'the schema can''t be changed now: this node did not get the schema lease '
                          'within 30 s',
                HINT = pgaa.schema_lease_hint();
        END IF;
        IF looks % 20 = 0 THEN
            PERFORM pgaa.wake_schema_lease();
        END IF;
        IF looks % 100 = 99 AND pgaa.holds_up_schema_change() THEN
            RAISE EXCEPTION 'deadlock: a schema change of another node waits for a table that this transaction has locked'
                USING ERRCODE = 'deadlock_detected', HINT = 'Run the transaction again.';
        END IF;
        looks := looks + 1;
        PERFORM pg_catalog.pg_sleep(0.005);
    END LOOP;
END
$function$;

-- Asks for the lease, and returns whether need_schema_lease() would now return at once.
CREATE OR REPLACE FUNCTION pgaa.await_schema_lease(patience interval) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    deadline timestamptz := pg_catalog.clock_timestamp() + patience;
BEGIN
    WHILE pgaa.schema_lease_held() IS NULL AND (SELECT u.last_value >= 0 FROM pgaa.schema_lease_until AS u) LOOP
        IF pg_catalog.clock_timestamp() >= deadline THEN
            -- This releases the lock, which the agent takes for a request.
            RAISE EXCEPTION 'expired' USING ERRCODE = 'PGAA1';
        END IF;
        LOCK TABLE pgaa.schema_lease_use IN ROW SHARE MODE;
        PERFORM pgaa.wake_schema_lease(), pg_catalog.pg_sleep(0.01);
    END LOOP;
    RETURN true;
EXCEPTION WHEN SQLSTATE 'PGAA1' THEN
    RETURN false;
END
$function$;
