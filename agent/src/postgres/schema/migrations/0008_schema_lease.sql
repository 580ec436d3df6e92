-- Migration 8: the schema lease. Runs once, in a transaction. docs/design/schema-lease.md

-- What event triggers have to remember during a transaction, they keep in settings. Everybody can read and write every
-- setting that he knows by name, and functions of superusers change the schema for ordinary roles. So what a role must
-- not choose has a name that it can't find out: SHOW ALL leaves such settings out, and only we read the random number in
-- the name. It is the value of a sequence, because that can be read without a query.
CREATE SEQUENCE pgaa.state_name MINVALUE 0;
SELECT pg_catalog.setval('pgaa.state_name',
           pg_catalog.uuid_hash_extended(pg_catalog.gen_random_uuid(), 0) & 9223372036854775807);
CREATE FUNCTION pgaa.secret_setting(name text) RETURNS text LANGUAGE sql
    RETURN 'pgaa.' || name || '_' || pg_catalog.to_hex(pg_catalog.pg_sequence_last_value('pgaa.state_name'));
CREATE FUNCTION pgaa.remembered(name text) RETURNS text LANGUAGE sql
    RETURN pg_catalog.current_setting(pgaa.secret_setting(name), true);
CREATE FUNCTION pgaa.remember(name text, value text) RETURNS text LANGUAGE sql
    RETURN pg_catalog.set_config(pgaa.secret_setting(name), value, true);

-- Whoever changes the schema holds ROW EXCLUSIVE on it until the transaction ends, also when that is
-- prepared; whoever waits for the lease holds ROW SHARE. Ordinary roles can't lock it themselves.
CREATE TABLE pgaa.schema_lease_use ();

-- What the agent tells transactions. Sequences, because every isolation level sees their newest value.
-- Until when this node has the lease, microseconds since 1970 by this server's clock; 0: it has none;
-- -1: its schema changes are not replicated.
CREATE SEQUENCE pgaa.schema_lease_until MINVALUE -1 START -1;
-- The last lease of this node, and the newest end mark that was here when it began.
CREATE SEQUENCE pgaa.schema_lease_term MINVALUE 0 START 0;
CREATE SEQUENCE pgaa.schema_lease_after MINVALUE 0 START 0;
-- Counts uses: the agent would miss short ones.
CREATE UNLOGGED SEQUENCE pgaa.schema_lease_uses;
-- Unlike nextval() it leaves lastval() alone, and two sessions may get the same value.
CREATE FUNCTION pgaa.count_up(counter regclass) RETURNS int8 LANGUAGE sql
    RETURN pg_catalog.setval(counter, coalesce(pg_catalog.pg_sequence_last_value(counter), 0) + 1);

-- Why this node does not get the lease, while it waits for it.
CREATE TABLE pgaa.schema_lease_obstacle (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    text text NOT NULL,
    noted_at timestamptz NOT NULL
);

-- Replicated. The end marks: a row comes after all changes that were made under its lease.
CREATE TABLE pgaa.schema_term (
    term int8 PRIMARY KEY,
    node uuid NOT NULL,
    ended_at timestamptz NOT NULL
);
-- The last five digits of a term are the ordinal of its holder.
CREATE INDEX schema_term_holder ON pgaa.schema_term ((term % 100000), term);

-- What newest_changes() returned when the lease began. A transaction that has waited for the lease may have an older
-- snapshot, but it sees the newest definition of a function.
CREATE FUNCTION pgaa.changes_before_lease() RETURNS jsonb LANGUAGE sql RETURN '{}'::jsonb;

CREATE FUNCTION pgaa.begin_schema_lease() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET session_replication_role = replica AS $function$
DECLARE
    newest jsonb;
BEGIN
    PERFORM pg_catalog.setval('pgaa.schema_lease_after'::regclass, pg_catalog.max(t.term)) FROM pgaa.schema_term AS t;
    newest := (SELECT pgaa.newest_changes() - l.node::text FROM pgaa.local AS l);
    IF newest <> pgaa.changes_before_lease() THEN
        EXECUTE pg_catalog.format(
            'CREATE OR REPLACE FUNCTION pgaa.changes_before_lease() RETURNS jsonb LANGUAGE sql RETURN %L::jsonb', newest);
    END IF;
END
$function$;

-- The number of the newest change of each node that a change of this transaction follows.
CREATE FUNCTION pgaa.known_changes() RETURNS jsonb LANGUAGE plpgsql AS $function$
BEGIN
    IF pg_catalog.current_setting('transaction_isolation') LIKE 'read %' THEN
        RETURN pgaa.newest_changes();
    END IF;
    -- Of two values for a key the last one stays.
    RETURN (SELECT coalesce(pg_catalog.jsonb_object_agg(k.key, k.value ORDER BY k.value), '{}')
              FROM pg_catalog.unnest(ARRAY[pgaa.newest_changes(), pgaa.changes_before_lease()]) AS s(changes)
             CROSS JOIN pg_catalog.jsonb_each(s.changes) AS k);
END
$function$;

-- The lease that this node has now, or NULL. An end that is too far away was written before the clock
-- was set back. Every schema change asks this several times: so it is in PL/pgSQL, which keeps the plan, and has no
-- settings of its own. Those who call it have them.
CREATE FUNCTION pgaa.schema_lease_held() RETURNS int8 LANGUAGE plpgsql VOLATILE AS $function$
BEGIN
    RETURN CASE WHEN pg_catalog.pg_sequence_last_value('pgaa.schema_lease_until')
                     - (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000000)::int8 BETWEEN 1 AND 10000000
                THEN pg_catalog.pg_sequence_last_value('pgaa.schema_lease_term') END;
END
$function$;

-- Why the lease did not come, with the next step. A transaction of a higher isolation level may see an
-- old row, or none.
CREATE FUNCTION pgaa.schema_lease_hint() RETURNS text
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
CREATE FUNCTION pgaa.wake_schema_lease() RETURNS void
    LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $function$
SELECT pg_catalog.pg_stat_clear_snapshot();
SELECT pg_catalog.pg_terminate_backend(a.pid)
  FROM pg_catalog.pg_stat_activity AS a
  JOIN pg_catalog.pg_roles AS r ON r.oid = a.usesysid AND r.rolsuper
 WHERE a.application_name = 'pgaa-agent: waits for schema changes' AND a.state = 'idle'
   AND a.datname = pg_catalog.current_database()
$function$;

-- Does this transaction hold a lock that a schema change of another node waits for? That one has to come first.
CREATE FUNCTION pgaa.holds_up_schema_change() RETURNS boolean
    LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $function$
SELECT pg_catalog.pg_stat_clear_snapshot();
SELECT EXISTS (
       SELECT FROM pg_catalog.pg_locks AS l
         JOIN pg_catalog.pg_stat_activity AS a ON a.pid = l.pid AND a.backend_type ~ '^pglogical apply'
        WHERE NOT l.granted AND l.locktype = 'relation' AND l.mode <> 'RowExclusiveLock'
          AND pg_catalog.pg_backend_pid() = ANY (pg_catalog.pg_blocking_pids(l.pid)))
$function$;

-- The lease under which this transaction changes the schema. There is a row only until it commits: one whose lease has
-- ended fails then. (A deferred trigger on pgaa.schema_change itself would keep receivers from running anything: see
-- pgaa.run_as.)
CREATE TABLE pgaa.schema_commit (
    term int8 NOT NULL,
    -- What each change says of its node, and of the changes that were here: see pgaa.schema_change.
    after int8 NOT NULL,
    node uuid NOT NULL,
    ordinal int4 NOT NULL,
    known jsonb NOT NULL
);

-- Apply workers that wait for a table would write to it when it has another name, although their rows may belong to the one
-- that has its name then. They begin again when this transaction has ended, and look for the name.
CREATE FUNCTION pgaa.end_streams_waiting_for(tables oid[]) RETURNS void
    LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $function$
SELECT pg_catalog.pg_stat_clear_snapshot();
SELECT pg_catalog.pg_terminate_backend(l.pid)
  FROM pg_catalog.pg_locks AS l
  JOIN pg_catalog.pg_stat_activity AS a ON a.pid = l.pid AND a.backend_type ~ '^pglogical apply'
 WHERE NOT l.granted AND l.locktype = 'relation' AND l.mode = 'RowExclusiveLock' AND l.relation = ANY (tables)
$function$;

CREATE FUNCTION pgaa.confirm_lease() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.check_schema_lease(NEW.term);
    DELETE FROM pgaa.schema_commit;
    IF pgaa.remembered('renamed') <> '' THEN
        PERFORM pgaa.end_streams_waiting_for(pgaa.remembered('renamed')::oid[]);
    END IF;
    RETURN NULL;
END
$function$;
CREATE CONSTRAINT TRIGGER confirm_lease AFTER INSERT ON pgaa.schema_commit
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pgaa.confirm_lease();

-- Returns the lease under which the transaction may change the schema, or 0 where changes are not
-- replicated. Waits 30 s for it. What is `written` is checked at COMMIT. Before DROP INDEX CONCURRENTLY a transaction must
-- not have written anything.
CREATE FUNCTION pgaa.need_schema_lease(written boolean DEFAULT true) RETURNS int8 LANGUAGE plpgsql AS $function$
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

-- Fails where the lease `term` is not this node's any more. For the end of a transaction: what is
-- checked here has three seconds to commit before another node can get the lease.
CREATE FUNCTION pgaa.check_schema_lease(term int8) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    IF term = pgaa.schema_lease_held() THEN
        RETURN;
    ELSIF term = 0 AND (SELECT u.last_value < 0 FROM pgaa.schema_lease_until AS u) THEN
        RETURN;
    END IF;
    RAISE EXCEPTION USING
        ERRCODE = 'serialization_failure',
        MESSAGE = 'the schema lease was lost before this transaction could commit',
        HINT = 'Run the transaction again.';
END
$function$
