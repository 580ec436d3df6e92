-- May a change that is more than a few heartbeats old still arrive? The module asks it before vacuum freezes recent rows.
-- Row locks treat a peer as absent after the same timeout, so no write was concurrent with a change that arrives sooner.
CREATE OR REPLACE FUNCTION pgaa.is_member_behind() RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    RETURN EXISTS (
        SELECT FROM pgaa.local AS l, pg_catalog.unnest(l.members) AS m(node)
         WHERE m.node <> l.node AND EXISTS (SELECT FROM pglogical.subscription)
           AND NOT EXISTS (SELECT FROM pgaa.heartbeat AS h WHERE h.node = m.node AND h.sent_at > pg_catalog.clock_timestamp() - interval '2.5 s'));
END
$function$;
