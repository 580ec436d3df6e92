-- The lease of the home, which the server module keeps in shared memory (agent/module/src/session/home/). It replaces these bodies, and
-- lets only agents call them. Without it they return NULL, and the node can't be the home.
-- Phases: 0 closed, 1 prepared, 2 open, 3 draining.

-- Names the other members that vote, and the home for error messages.
CREATE OR REPLACE FUNCTION pgaa.describe_home(voters uuid[], name text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

-- Enters a phase for so long; any other number only reads. Returns the term, its phase, and whether a majority backs it.
CREATE OR REPLACE FUNCTION pgaa.enter_home_phase(term int8, phase int8, length_ms int8) RETURNS int8[]
    LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

-- Another member's grant, counted from this session's previous call. Returns the phase of `term`, whether a majority backs it,
-- and whether the grant was made.
CREATE OR REPLACE FUNCTION pgaa.renew_home(term int8, voter uuid, length_ms int8) RETURNS int8[]
    LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

-- Writes a WAL record and flushes it. Returns the microseconds of that, and the position. docs/design/sick-nodes.md
CREATE OR REPLACE FUNCTION pgaa.probe_flush() RETURNS json LANGUAGE plpgsql AS $function$
DECLARE
    began timestamptz := pg_catalog.clock_timestamp();
    written pg_lsn := pg_catalog.pg_logical_emit_message(false, 'pgaa.probe', '');
    took interval;
BEGIN
    PERFORM pgaa.flush_wal();
    took := pg_catalog.clock_timestamp() - began;
    RETURN pg_catalog.json_build_array(greatest(extract(epoch FROM took) * 1000000, 0)::int8, written - '0/0');
END
$function$;
