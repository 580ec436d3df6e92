-- The rows that pg_repack copies keep their commit times: see docs/design/maintenance.md.

-- The module replaces this body (agent/module/src/session/row_time.rs).
CREATE OR REPLACE FUNCTION pgaa.freeze_copy(relation oid, place tid, original xid) RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    RAISE EXCEPTION 'pg_repack needs pgaa''s server module'
        USING ERRCODE = 'feature_not_supported', HINT = 'Run pgaa-agent node restart.';
END
$function$;

-- The condition that `original` and `copied` are the same row of a table, by a unique index that pg_repack would accept.
CREATE OR REPLACE FUNCTION pgaa.same_key(relation oid) RETURNS text LANGUAGE sql STABLE AS $function$
SELECT pg_catalog.string_agg(
           pg_catalog.format('original.%1$I OPERATOR(%2$s.%3$s) copied.%1$I', a.attname, e.oprnamespace::regnamespace, e.oprname),
           ' AND ')
  FROM pg_catalog.pg_index AS x
 CROSS JOIN LATERAL pg_catalog.generate_series(0, x.indnkeyatts - 1) AS k(place)
  JOIN pg_catalog.pg_attribute AS a ON a.attrelid = x.indrelid AND a.attnum = x.indkey[k.place] AND a.attnotnull
  JOIN pg_catalog.pg_opclass AS o ON o.oid = x.indclass[k.place]
  JOIN pg_catalog.pg_amop AS m
    ON (m.amopfamily, m.amoplefttype, m.amoprighttype, m.amopstrategy) = (o.opcfamily, o.opcintype, o.opcintype, 3)
  JOIN pg_catalog.pg_operator AS e ON e.oid = m.amopopr
 WHERE x.indrelid = relation AND x.indisunique AND x.indisvalid AND x.indpred IS NULL
 GROUP BY x.indexrelid, x.indnkeyatts, x.indisprimary
HAVING pg_catalog.count(*) = x.indnkeyatts
 ORDER BY x.indisprimary DESC, x.indexrelid
 LIMIT 1
$function$;

-- For each change that pg_repack repeats in its copy. If the original has changed again, another change follows.
-- A statement that waits for pg_repack's lock on the original would block this one for ever, hence the time limit.
CREATE OR REPLACE FUNCTION pgaa.keep_row_time() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '10s' AS $function$
BEGIN
    IF TG_OP = 'UPDATE' THEN
        -- Only an inserted row can be frozen at once.
        EXECUTE pg_catalog.format('DELETE FROM %s WHERE ctid = $1', TG_RELID::regclass) USING (NEW.ctid);
        EXECUTE pg_catalog.format('INSERT INTO %s SELECT ($1).*', TG_RELID::regclass) USING NEW;
    ELSE
        EXECUTE pg_catalog.format('SELECT pgaa.freeze_copy($2, $3, original.xmin) FROM ONLY %s AS original, '
                                  '(SELECT ($1).*) AS copied WHERE %s', TG_ARGV[0]::oid::regclass, TG_ARGV[1])
          USING NEW, TG_RELID, NEW.ctid;
    END IF;
    RETURN NULL;
END
$function$;

-- Runs in the transaction that fills the copy, but with a newer snapshot, like all our event triggers. pg_repack repeats the changes in
-- between. An empty copy is complete when pg_repack turns off its autovacuum, even if the original has rows by now.
CREATE OR REPLACE FUNCTION pgaa.keep_row_times(copied regclass, original regclass) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    same text := pgaa.same_key(original);
    is_filled boolean;
BEGIN
    EXECUTE pg_catalog.format('SELECT EXISTS (SELECT FROM %s)', copied) INTO is_filled;
    IF NOT is_filled AND NOT EXISTS (SELECT FROM pg_catalog.pg_class AS c
                                      WHERE c.oid = copied AND 'autovacuum_enabled=off' = ANY (c.reloptions)) THEN
        RETURN;
    END IF;
    EXECUTE pg_catalog.format(
        'SELECT pg_catalog.count(pgaa.freeze_copy($1, r.place, r.xmin)) FROM (SELECT copied.ctid AS place, original.xmin '
        'FROM %s AS copied JOIN ONLY %s AS original ON %s ORDER BY 1 OFFSET 0) AS r', copied, original, same)
      USING copied::oid;
    EXECUTE pg_catalog.format('CREATE TRIGGER pgaa_row_time AFTER INSERT OR UPDATE ON %s FOR EACH ROW '
                              'EXECUTE FUNCTION pgaa.keep_row_time(%L, %L)', copied, original::oid, same);
    EXECUTE pg_catalog.format('ALTER TABLE %s ENABLE ALWAYS TRIGGER pgaa_row_time', copied);
END
$function$;

-- pg_repack alters each work table when it has created it, and the copy when it has filled it.
CREATE OR REPLACE FUNCTION pgaa.follow_repack() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    altered record;
BEGIN
    SELECT c.oid, c.relname, c.relhastriggers INTO altered
      FROM pg_catalog.pg_event_trigger_ddl_commands() AS d
      JOIN pg_catalog.pg_class AS c ON c.oid = d.objid AND d.classid = 'pg_catalog.pg_class'::regclass
     WHERE c.relnamespace = pgaa.repack_schema() AND c.relkind = 'r'
       -- A join restores the work tables of its source.
       AND pg_catalog.current_setting('pgaa.agent_session', true) IS DISTINCT FROM 'on';
    IF FOUND AND NOT pgaa.schema_is_local() THEN
        RAISE EXCEPTION 'the work tables of pg_repack would reach the other nodes'
            USING ERRCODE = 'feature_not_supported', HINT = 'Run pg_repack as a superuser, and without PGAPPNAME.';
    ELSIF pg_catalog.starts_with(altered.relname, 'table_') AND NOT altered.relhastriggers THEN
        PERFORM pgaa.keep_row_times(altered.oid, pg_catalog.split_part(altered.relname, '_', 2)::oid);
    ELSIF pg_catalog.starts_with(altered.relname, 'log_') THEN
        -- Its trigger also logs replicated rows, and those evaluate defaults with the rights of the original's owner.
        EXECUTE (SELECT pg_catalog.format('GRANT USAGE ON SEQUENCE %s TO %I',
                                          pg_catalog.pg_get_serial_sequence(altered.oid::regclass::text, 'id'),
                                          pg_catalog.pg_get_userbyid(c.relowner))
                   FROM pg_catalog.pg_class AS c WHERE c.oid = pg_catalog.split_part(altered.relname, '_', 2)::oid);
    END IF;
END
$function$;

CREATE OR REPLACE FUNCTION pgaa.end_repack_step() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS $function$
BEGIN
    IF pg_catalog.to_regnamespace('repack') IS NOT NULL THEN
        PERFORM pgaa.follow_repack();
    END IF;
END
$function$;
