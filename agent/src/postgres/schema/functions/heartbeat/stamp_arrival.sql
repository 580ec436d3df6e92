-- Tells the server module the horizon of the node whose changes this apply worker applies (agent/module/src/routine.rs).
CREATE OR REPLACE FUNCTION pgaa.note_horizon(horizon timestamptz) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';

-- On a subscriber each arriving row is stamped, so that lag is measured at arrival and not when
-- somebody looks. ENABLE REPLICA: the trigger fires in pglogical's apply and nowhere else.
CREATE OR REPLACE FUNCTION pgaa.stamp_arrival() RETURNS trigger LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM pgaa.note_horizon(NEW.received_at);
    NEW.received_at := pg_catalog.clock_timestamp();
    RETURN NEW;
END
$function$;
