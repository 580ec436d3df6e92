-- The probe by which agents tell a sick server from a busy one.

-- Do enough synchronous standbys have the WAL up to there for a commit to return?
CREATE OR REPLACE FUNCTION pgaa.has_copies(written pg_lsn) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    names text := pg_catalog.current_setting('synchronous_standby_names');
BEGIN
    RETURN names = '' OR coalesce(pg_catalog.substring(names, '([0-9]+) *[(]')::int4, 1)
        <= (SELECT pg_catalog.count(*) FROM pg_catalog.pg_stat_get_wal_senders() AS s WHERE s.sync_priority > 0 AND s.write_lsn >= written);
END
$function$;

-- A number that changes whenever one of the synchronous standbys' WAL senders runs. Null if there is none, or if one has sent all up to
-- `written`, or waits for a lock, a processor or its subscriber: then they aren't at fault.
CREATE OR REPLACE FUNCTION pgaa.sender_progress(written pg_lsn) RETURNS int8 LANGUAGE plpgsql AS $function$
BEGIN
    RETURN (SELECT pg_catalog.sum(pg_catalog.hashtext(s.sent_lsn::text || p.stat))
              FROM pg_catalog.pg_stat_get_wal_senders() AS s, pg_catalog.pg_stat_get_activity(s.pid) AS a,
                   pg_catalog.pg_read_file('/proc/' || s.pid || '/stat', 0, 1000, true) AS p(stat)
             WHERE s.sync_priority > 0
            HAVING pg_catalog.bool_or(s.sent_lsn >= written OR p.stat LIKE '%) R %' OR a.wait_event_type = 'Lock' OR a.wait_event = 'WalSenderWriteData') IS NOT TRUE);
END
$function$;

-- Does an application run a long statement in a transaction that writes? A move of the home would discard its work.
CREATE OR REPLACE FUNCTION pgaa.is_busy() RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    RETURN (SELECT pg_catalog.count(a.backend_xid) > 0
              FROM pg_catalog.pg_stat_get_activity(NULL) AS a
             WHERE a.backend_type IN ('client backend', 'parallel worker') AND a.state = 'active'
               AND a.query_start < pg_catalog.now() - interval '5 s'
               AND (a.wait_event IS NULL OR a.wait_event_type = 'IO' AND a.wait_event NOT ILIKE 'wal%'));
END
$function$;

-- Does what a commit does, without a transaction ID: writes a WAL record, flushes it, and waits briefly for its copies. Returns a Sample:
-- see docs/design/sick-nodes.md. `with_usage` asks for is_busy() even if the commit is fast. The last element is unused.
CREATE OR REPLACE FUNCTION pgaa.probe_commit(with_usage boolean) RETURNS json LANGUAGE plpgsql AS $function$
DECLARE
    began timestamptz := pg_catalog.clock_timestamp();
    written pg_lsn;
    flush_s float8;
    total_s float8;
    is_copied boolean;
BEGIN
    -- The module hides the message from applications' slots.
    IF pgaa.has_module() THEN
        written := pg_catalog.pg_logical_emit_message(false, 'pgaa.probe', '');
    END IF;
    written := least(written, pgaa.flush_wal());
    flush_s := greatest(extract(epoch FROM pg_catalog.clock_timestamp() - began), 0);
    FOR attempt IN 1..30 LOOP
        total_s := greatest(extract(epoch FROM pg_catalog.clock_timestamp() - began), flush_s);
        is_copied := pgaa.has_copies(written);
        EXIT WHEN is_copied OR total_s > flush_s + 0.5;
        PERFORM pg_catalog.pg_sleep(greatest((total_s - flush_s) / 3, 0.001));
    END LOOP;
    RETURN pg_catalog.json_build_array((flush_s * 1000000)::int8, (total_s * 1000000)::int8, is_copied, written - '0/0',
        CASE WHEN NOT is_copied THEN pgaa.sender_progress(written) END,
        CASE WHEN with_usage OR total_s > 0.05 THEN pgaa.is_busy() ELSE false END, NULL);
END
$function$;
