-- A replay fires no foreign key triggers, so it checks the foreign keys itself. docs/design/late-commits.md

-- Does a side of a foreign key have a row with these values? Its owner asks.
CREATE OR REPLACE FUNCTION pgaa.has_key_values(relation oid, columns int2[], operators oid[], key text[], locking text) RETURNS boolean
    LANGUAGE plpgsql AS $function$
BEGIN
    RETURN EXISTS (
        SELECT FROM pg_catalog.pg_class AS c
         CROSS JOIN LATERAL (
               SELECT pg_catalog.string_agg(pg_catalog.format('t.%I OPERATOR(%s.%s) %L', a.attname, o.oprnamespace::regnamespace, o.oprname,
                                                              key[k.place]), ' AND ')
                 FROM pg_catalog.generate_subscripts(columns, 1) AS k(place)
                 JOIN pg_catalog.pg_attribute AS a ON a.attrelid = relation AND a.attnum = columns[k.place]
                 JOIN pg_catalog.pg_operator AS o ON o.oid = operators[k.place]) AS w(condition)
         CROSS JOIN LATERAL pgaa.run_as(pg_catalog.pg_get_userbyid(c.relowner), NULL, pg_catalog.format(
               'SELECT $1 FROM %s %s AS t WHERE %s LIMIT 1 %s', CASE c.relkind WHEN 'r' THEN 'ONLY' END, c.oid::regclass, w.condition, locking),
               '{}', '{}', '{}')
         WHERE c.oid = relation);
END
$function$;

-- Raises an error if a row lacks its parent, among the values that a commit has written or removed. Call it after the commit's changes.
CREATE OR REPLACE FUNCTION pgaa.check_replayed_references(logged pgaa.undo_log) RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    one record;
BEGIN
    FOR one IN
        WITH touched (target, fields, is_new) AS (
            SELECT c.target, c.new_row, true
              FROM pgaa.saved_change AS s, pgaa.convert_change(s.relation, s.schema_version, s.old_row, s.new_row) AS c
             WHERE s.late_commit = pgaa.late_commit_id(logged.term, logged.ticket)
             UNION ALL
            SELECT pg_catalog.to_regclass(pgaa.present_name(l.relation)), l.old_row, false FROM pgaa.logged_changes(logged) AS l
        )
        SELECT DISTINCT k.conname, k.conrelid, k.conkey, k.conffeqop, k.confrelid, k.confkey, k.conppeqop, v.key
          FROM touched AS r
         CROSS JOIN LATERAL (SELECT r.target UNION SELECT p.relid FROM pg_catalog.pg_partition_ancestors(r.target) AS p) AS t(oid)
          JOIN pg_catalog.pg_constraint AS k
            ON k.contype = 'f' AND k.conparentid = 0 AND t.oid = CASE WHEN r.is_new THEN k.conrelid ELSE k.confrelid END
         CROSS JOIN LATERAL (
               SELECT pg_catalog.array_agg(r.fields ->> a.attname::text ORDER BY c.place)
                 FROM pg_catalog.unnest(CASE WHEN r.is_new THEN k.conkey ELSE k.confkey END) WITH ORDINALITY AS c(attnum, place)
                 JOIN pg_catalog.pg_attribute AS a ON a.attrelid = t.oid AND a.attnum = c.attnum) AS v(key)
         WHERE pg_catalog.array_position(v.key, NULL) IS NULL
    LOOP
        CONTINUE WHEN pgaa.has_key_values(one.confrelid, one.confkey, one.conppeqop, one.key, 'FOR KEY SHARE');
        IF pgaa.has_key_values(one.conrelid, one.conkey, one.conffeqop, one.key, '') THEN
            RAISE EXCEPTION 'it would break foreign key % of %', one.conname, one.conrelid::regclass;
        END IF;
    END LOOP;
END
$function$;
