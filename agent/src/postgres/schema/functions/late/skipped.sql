-- Late rows of a transaction that is skipped for another of its rows.

-- The tables whose late rows the row check would miss, or take for those of another table. `name` is the provider's.
CREATE OR REPLACE FUNCTION pgaa.stranded_tables(version text) RETURNS TABLE (name text, target text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
SELECT t.name, r.route ->> 'target'
  FROM (SELECT DISTINCT s.step ->> 'table'
          FROM pgaa.changes_missing_in(version) AS m, pg_catalog.jsonb_array_elements((m.change).seen -> 'steps') AS s(step)) AS t(name)
 CROSS JOIN LATERAL (SELECT (pgaa.late_route(t.name, version))[2]::jsonb OFFSET 0) AS r(route)
 WHERE r.route IS NOT NULL
   AND (pgaa.present_name(t.name) = r.route ->> 'target' AND pgaa.key_index(pg_catalog.to_regclass(r.route ->> 'target')) IS NOT NULL) IS NOT TRUE
$function$;

-- Keeps their changes as incidents. `changes` are ReplayedRow of agent/core/src/rows/replay.rs, behind `earlier` others.
CREATE OR REPLACE FUNCTION pgaa.keep_stranded_rows(changes jsonb, earlier int8, version text, committed_us int8) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
SELECT pgaa.keep_late_row(pgaa.incident_id('late', c.name, pgaa.row_text(c.old_row) || pgaa.row_text(c.new_row),
                                           pg_catalog.concat(committed_us, '/', earlier + c.place)),
                          NULL, coalesce(t.target, c.name), c.old_row, c.new_row, 'its table has changed, and its transaction was skipped'),
       pgaa.compare_whole(t.target)
  FROM ROWS FROM (pg_catalog.jsonb_to_recordset(changes) AS ("table" text, old jsonb, new jsonb))
       WITH ORDINALITY AS c(name, old_row, new_row, place)
  LEFT JOIN pgaa.stranded_tables(version) AS t ON t.name = c.name;
$function$;
