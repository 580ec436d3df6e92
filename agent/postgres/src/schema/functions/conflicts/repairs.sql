-- What the statements of a repair call (rows/sql/table_queries.sql).

-- Writes a row with the generated values of its author, which SQL can't set. Without a key it inserts the row.
CREATE OR REPLACE FUNCTION pgaa.write_repair(relation oid, key jsonb, fields jsonb) RETURNS boolean
    LANGUAGE plpgsql AS $function$
BEGIN
    RETURN pgaa.apply_row_change(relation, pgaa.row_text(key), pgaa.row_text(fields), NULL);
END
$function$;

-- Records an incident if a repair has replaced or removed the sum of a counter. Nodes that have applied the same
-- increments have the same sum, and nothing shows which ones the version that stays is lacking.
CREATE OR REPLACE FUNCTION pgaa.check_counters(name text, key text[], old_row text, new_row text, committed_us int8)
    RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    changes text;
BEGIN
    IF old_row IS NULL OR NOT pgaa.is_merged(pg_catalog.to_regclass(name)) THEN
        RETURN;
    END IF;
    SELECT pg_catalog.string_agg(pg_catalog.format('%I was %s, and is %s', a.attname, v.was, coalesce(v.now, 'gone')),
                                 '; ' ORDER BY a.attname)
      INTO changes
      FROM pgaa.merge_rule AS r
      JOIN pg_catalog.pg_attribute AS a ON a.attrelid = r.relation::oid AND a.attnum = ANY (r.counters)
     CROSS JOIN LATERAL (SELECT old_row::json ->> a.attname::text, new_row::json ->> a.attname::text) AS v(was, now)
     WHERE r.relation = pg_catalog.to_regclass(name)::oid::int8
       -- The text of money has these characters.
       AND pg_catalog.translate(v.was, '$,', '')::numeric <> pg_catalog.translate(coalesce(v.now, '0'), '$,', '')::numeric;
    INSERT INTO pgaa.incident_outbox (id, kind, relation, key, lost_row, kept_row, other_relation)
    SELECT pgaa.incident_id('counter', name, key, pg_catalog.concat(committed_us, changes)), 'counter', name, key,
           old_row::json, pg_catalog.json_build_object('reason', changes, 'row', new_row::json), name
     WHERE changes IS NOT NULL
        ON CONFLICT DO NOTHING;
END
$function$;
