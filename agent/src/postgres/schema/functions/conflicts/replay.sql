-- The rows that the stand-in of a skipped transaction writes. docs/design/conflicts.md

-- A JSON object as a row of pgaa.row_change has it: each name, then its value.
CREATE OR REPLACE FUNCTION pgaa.row_text(columns jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE AS $function$
SELECT pg_catalog.array_agg(p.part ORDER BY c.key, p.place)
  FROM pg_catalog.jsonb_each_text(nullif(columns, 'null')) AS c
 CROSS JOIN LATERAL (VALUES (1, c.key), (2, c.value)) AS p(place, part)
$function$;

-- Writes each of these rows (ReplayedRow in agent/core/src/rows/replay.rs), unless it is newer here or the table refuses it.
CREATE OR REPLACE FUNCTION pgaa.replay_rows(replayed jsonb, committed_at timestamptz) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    one jsonb;
BEGIN
    FOR one IN SELECT pg_catalog.jsonb_array_elements(replayed) LOOP
        BEGIN
            PERFORM pgaa.apply_row_change((one ->> 'table')::regclass, pgaa.row_text(one -> 'old'), pgaa.row_text(one -> 'new'),
                                          committed_at);
            PERFORM pgaa.check_deferred();
        EXCEPTION WHEN OTHERS THEN
            -- It is queued for the row check, as all of them are.
            NULL;
        END;
    END LOOP;
END
$function$;
