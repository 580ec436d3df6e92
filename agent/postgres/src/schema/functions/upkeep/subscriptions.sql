-- Users' subscriptions stop while their node is resynchronised or leaves. docs/design/join.md

CREATE OR REPLACE FUNCTION pgaa.user_subscriptions() RETURNS TABLE (id int8, name name, is_enabled boolean) LANGUAGE sql STABLE AS $function$
SELECT s.oid::int8, s.subname, s.subenabled
  FROM pg_catalog.pg_subscription AS s JOIN pg_catalog.pg_database AS d ON d.oid = s.subdbid
 WHERE d.datname = pg_catalog.current_database()
$function$;

-- Disables the users' subscriptions, and terminates their workers. Repeat it in new transactions until it returns true.
CREATE OR REPLACE FUNCTION pgaa.stop_subscriptions() RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one record;
BEGIN
    FOR one IN SELECT s.* FROM pgaa.user_subscriptions() AS s WHERE s.is_enabled LOOP
        EXECUTE pg_catalog.format('ALTER SUBSCRIPTION %I DISABLE', one.name);
        INSERT INTO pgaa.stopped_subscription VALUES (one.id, true) ON CONFLICT (subscription) DO UPDATE SET was_enabled = true;
    END LOOP;
    IF FOUND THEN
        RETURN false;
    END IF;
    PERFORM pg_catalog.pg_terminate_backend(w.pid)
       FROM pg_catalog.pg_stat_get_subscription(NULL) AS w JOIN pgaa.user_subscriptions() AS s ON s.id = w.subid::int8;
    RETURN NOT FOUND;
END
$function$;

-- Call it before users' tables are dropped, when no worker runs. A worker discards and confirms the changes of a table that
-- pg_subscription_rel lacks.
CREATE OR REPLACE FUNCTION pgaa.save_subscribed_tables() RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
WITH removed AS (
    DELETE FROM pg_catalog.pg_subscription_rel AS r RETURNING r.*
)
INSERT INTO pgaa.stopped_subscription AS s
SELECT r.srsubid::int8, false, pg_catalog.jsonb_object_agg(pgaa.name_of(r.srrelid), ARRAY[r.srsubstate::text, r.srsublsn::text])
  FROM removed AS r GROUP BY r.srsubid
    ON CONFLICT (subscription) DO UPDATE SET tables = s.tables || excluded.tables
$function$;

-- Restores each subscription's saved tables, and enables it once all are restored. The agent calls it while the node is ready.
CREATE OR REPLACE FUNCTION pgaa.resume_subscriptions() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one record;
    restored text[];
BEGIN
    LOCK pgaa.drain IN ROW EXCLUSIVE MODE;
    FOR one IN SELECT s.*, u.name, u.is_enabled
                 FROM pgaa.stopped_subscription AS s LEFT JOIN pgaa.user_subscriptions() AS u ON u.id = s.subscription
                WHERE NOT EXISTS (SELECT FROM pgaa.drain) LOOP
        -- The state "f" means that the initial copy has finished. Its position is stored under the table's former OID, so it isn't
        -- restored.
        restored := ARRAY(SELECT t.key FROM pg_catalog.jsonb_each(one.tables) AS t
                           WHERE one.name IS NOT NULL AND pg_catalog.to_regclass(t.key) IS NOT NULL AND t.value ->> 0 <> 'f');
        INSERT INTO pg_catalog.pg_subscription_rel (srsubid, srrelid, srsubstate, srsublsn)
        SELECT one.subscription::oid, pg_catalog.to_regclass(t.name), (one.tables -> t.name ->> 0)::"char", (one.tables -> t.name ->> 1)::pg_lsn
          FROM pg_catalog.unnest(restored) AS t(name)
         WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_subscription_rel AS r
                            WHERE r.srsubid = one.subscription::oid AND r.srrelid = pg_catalog.to_regclass(t.name));
        -- An administrator may have dropped or enabled it.
        IF one.is_enabled IS FALSE AND one.tables - restored <> '{}' THEN
            UPDATE pgaa.stopped_subscription AS s SET tables = s.tables - restored WHERE s.subscription = one.subscription AND restored <> '{}';
            CONTINUE;
        ELSIF one.was_enabled AND NOT one.is_enabled THEN
            EXECUTE pg_catalog.format('ALTER SUBSCRIPTION %I ENABLE', one.name);
        END IF;
        DELETE FROM pgaa.stopped_subscription AS s WHERE s.subscription = one.subscription;
    END LOOP;
END
$function$;

-- Notes the enabled subscriptions whose worker has not lasted 5 s. PostgreSQL keeps restarting a worker that fails. The agent calls it.
CREATE OR REPLACE FUNCTION pgaa.watch_subscriptions() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    failing int8[] := ARRAY(
        SELECT s.id FROM pgaa.user_subscriptions() AS s
         WHERE s.is_enabled AND NOT EXISTS (
               SELECT FROM pg_catalog.pg_stat_get_subscription(s.id::oid) AS w, pg_catalog.pg_stat_get_activity(w.pid) AS a
                WHERE w.relid IS NULL AND w.received_lsn IS NOT NULL AND a.backend_start < pg_catalog.now() - interval '5 s'));
BEGIN
    DELETE FROM pgaa.failing_subscription AS f WHERE f.subscription <> ALL (failing);
    INSERT INTO pgaa.failing_subscription SELECT pg_catalog.unnest(failing) ON CONFLICT DO NOTHING;
END
$function$;
