-- Numbers dropped objects alike on all nodes, for the values of regclass and similar types that still name them
-- (agent/module/src/rows/dropped_objects.rs).

-- Can a user's table have such values?
CREATE OR REPLACE FUNCTION pgaa.stores_object_names() RETURNS boolean LANGUAGE plpgsql STABLE AS $function$
DECLARE
    types oid[] := ARRAY(SELECT t.oid FROM pg_catalog.pg_type AS t WHERE t.oid < 16384 AND t.typname ~ '^_?reg');
BEGIN
    RETURN EXISTS (SELECT FROM pg_catalog.pg_attribute AS a JOIN pg_catalog.pg_class AS c ON c.oid = a.attrelid
                    WHERE a.attrelid >= 16384 AND a.atttypid = ANY (types) AND c.relkind IN ('r', 'm', 'c')
                      AND c.relnamespace NOT IN ('pgaa'::regnamespace, 'pglogical'::regnamespace))
        OR EXISTS (SELECT FROM pg_catalog.pg_type AS t WHERE t.typbasetype = ANY (types));
END
$function$;

-- Each object comes with a text that is the same on all nodes. A text can recur. The numbers are in the upper half of the OIDs.
CREATE OR REPLACE FUNCTION pgaa.number_objects(objects oid[], texts text[]) RETURNS void LANGUAGE plpgsql STRICT AS $function$
BEGIN
    IF NOT pgaa.stores_object_names() THEN
        RETURN;
    END IF;
    INSERT INTO pgaa.dropped_object (object, number, seed)
    SELECT o.oid, 2147483648 + (pg_catalog.hashint8extended(s.seed, pg_catalog.count(d.seed)) & 2147483647), s.seed
      FROM ROWS FROM (pg_catalog.unnest(objects), pg_catalog.unnest(texts)) AS o(oid, text)
     CROSS JOIN LATERAL pg_catalog.hashtextextended(o.text COLLATE "C", 0) AS s(seed)
      LEFT JOIN pgaa.dropped_object AS d ON d.seed = s.seed
     GROUP BY o.oid, s.seed;
    PERFORM pgaa.invalidate_relation('pgaa.dropped_object'::regclass);
END
$function$;

-- Runs in the event sql_drop. A replicated statement has its author's timestamp, so all nodes compute the same texts.
CREATE OR REPLACE FUNCTION pgaa.number_dropped_objects() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.number_objects(pg_catalog.array_agg(o.objid), pg_catalog.array_agg(pg_catalog.concat_ws(
                ' ', o.object_type, o.object_identity, extract(epoch FROM pg_catalog.statement_timestamp()))))
       FROM pg_catalog.pg_event_trigger_dropped_objects() AS o
      WHERE o.objsubid = 0 AND NOT o.is_temporary AND coalesce(o.schema_name, '') NOT IN ('pgaa', 'pglogical', 'pg_toast')
        AND o.classid = ANY ('{pg_class,pg_type,pg_proc,pg_operator,pg_collation,pg_namespace,pg_ts_config,pg_ts_dict}'::regclass[]);
END
$function$;

-- The module calls it before a role is dropped. Each node drops the role at another time, so the text has no timestamp.
CREATE OR REPLACE FUNCTION pgaa.number_dropped_role(role oid) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
    PERFORM pgaa.number_objects(ARRAY[role], ARRAY['role ' || pg_catalog.pg_get_userbyid(role)]);
END
$function$;
