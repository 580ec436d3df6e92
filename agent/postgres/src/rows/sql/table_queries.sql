-- Writes the queries that compare and repair the replicated table $1 ('schema.table', quoted where
-- needed). No row when it is not replicated here or has no key. Columns:
-- a number for its columns and key, equal where those are; whether they run code of users (see below);
-- then the queries, whose values are all text[]:
--   digest ($1 key after which, $2 last key): rows, two hashes;
--   bound  ($1, $2, $3 a number): the key of row number $3 of that range;
--   rows   ($1, $2, $3 a number): keys with their hashes, $3 rows at most;
--   look   ($1, all columns of the first key, of the second, ...): the same of these keys;
--   versions ($1 as for look): keys, hashes, xmin, commit time in us, origin's number;
--   canonical ($1 as for look): the same keys as this server itself would write them;
--   begins ($1 as for look, $2 a number): the keys, $2 at most, whose values begin like these;
--   values ($1 as for look, $2 a number): keys, xmin, all stored values by their columns'
--     names, or NULL where their texts have more than $2 bytes;
--   rivals ($1 values by their columns' names, $2 key): the keys of other rows, the newest first, that
--     can't exist beside this one, by a unique index or an exclusion constraint, whatever it is on: its
--     expressions and its predicate are evaluated for the row that is given as well;
--   part ($1 key, $2 a column, a character's number from 1, how many): xmin, this part of the value;
--   lock ($1 key): xmin and key of the row, which it locks;
--   identities ($1 as for look): for each key a hash and a rank among these. Equal keys have the same of both;
--   insert, update (NULL for a table that has only its key) and delete, which repair one row: see below;
--   insert_many (NULL where rules, deferrable constraints or code of users need single rows): like insert, for
--     rows of one commit. $1 is a JSON array of their values, $2 to $7 are $4 to $9 of insert. Returns their keys;
-- then the names of the columns of its key, and of all stored columns; and whether it has a
-- deferrable unique or exclusion constraint, which sessions that repair rows don't check; and whether equal keys may
-- have different texts. A key finds the row with an equal one. Look, versions and values return it as it was asked for.
-- What repairs is one statement and so one transaction, which compares, sets, and notes both versions
-- in pgaa.repairs: $1 text[] key, $2 text[] values as $1 of rivals, $3 text[] the row's xmin as it was
-- seen, $4 text the table, $5 text rule, $6 uuid whose version stays, $7 int8 when that was committed
-- (for the note), $8 int8 the commit time that it gets, $9 int8 when it is too late (all microseconds
-- since 1970); of a row that has lost a collision $10 text[] the key of the winner, and $11 int8 when the losing
-- version was committed; $12 boolean whether a counter that changes is an incident.
-- It tells how many rows it has repaired. A row that is locked, or is another one by now, is
-- left alone, and nobody is waited for: what is behind it in the queue is not to become too late.
-- A row is hashed by its columns in the order of their names. What is no plain value of
-- PostgreSQL's own types is hashed as text: numeric 1.0 and 1.00 are equal by their hashes, the
-- OIDs in enums and composites differ between nodes, and not every type has a hash.
-- To read a table is enough to run functions in its indexes and statistics: the planner evaluates
-- them for constants. To write it runs CHECK constraints, domains, triggers and rules that fire for
-- replication, and generated columns as well. Where an ordinary role has defined one of them, all
-- queries run as the table's owner (pgaa.run_as). Follows columns.sql. Reads only.
-- The result is reused while table_version.sql returns the same: that must cover all that is read here.
, it AS (
    SELECT c.oid, pg_catalog.format('%I.%I', n.nspname, c.relname) AS name, c.relname, pgaa.key_index(c.oid) AS key,
           pg_catalog.pg_get_userbyid(c.relowner)::text AS owner
      FROM pglogical.replication_set_table AS t
      JOIN pglogical.replication_set AS s ON s.set_id = t.set_id
      JOIN pglogical.local_node AS here ON here.node_id = s.set_nodeid
      JOIN pg_catalog.pg_class AS c ON c.oid = t.set_reloid
      JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
     WHERE c.oid = pg_catalog.to_regclass($1) AND pg_catalog.format('%I.%I', n.nspname, c.relname) = $1
       AND (s.set_name = 'default' OR s.set_name = 'default_insert_only'
                                      AND (SELECT pgaa.replicates_in_full(pg_catalog.to_regclass($1))))
), made_of(type) AS (
    -- The types of its columns that users made, and what those are made of.
    SELECT a.atttypid FROM it JOIN columns AS a ON a.attrelid = it.oid WHERE a.atttypid >= 16384
    UNION
    SELECT p.oid
      FROM made_of AS m
      JOIN pg_catalog.pg_type AS t ON t.oid = m.type
      LEFT JOIN pg_catalog.pg_range AS r ON t.oid IN (r.rngtypid, r.rngmultitypid)
      LEFT JOIN pg_catalog.pg_attribute AS a ON a.attrelid = t.typrelid AND a.attnum > 0
     CROSS JOIN LATERAL (VALUES (t.typbasetype), (t.typelem), (r.rngsubtype), (a.atttypid)) AS p(oid)
     WHERE p.oid >= 16384
), defined(class, oid) AS (
    -- What may run code when the table is read or written by replication.
    SELECT d.classid, d.objid
      FROM it
      JOIN pg_catalog.pg_depend AS d
        ON d.refclassid = 'pg_catalog.pg_class'::regclass AND d.refobjid = it.oid
      LEFT JOIN pg_catalog.pg_trigger AS g
        ON d.classid = 'pg_catalog.pg_trigger'::regclass AND g.oid = d.objid
      LEFT JOIN pg_catalog.pg_rewrite AS u
        ON d.classid = 'pg_catalog.pg_rewrite'::regclass AND u.oid = d.objid
     WHERE d.classid IN ('pg_catalog.pg_class'::regclass, 'pg_catalog.pg_constraint'::regclass,
                         'pg_catalog.pg_statistic_ext'::regclass)
        OR (g.tgenabled IN ('A', 'R') AND NOT (g.tgisinternal AND g.tgname ~ '^~?pgaa_'))
        OR (u.ev_class = it.oid AND u.ev_enabled IN ('A', 'R'))
    UNION ALL
    SELECT 'pg_catalog.pg_attrdef'::regclass, d.oid
      FROM it
      JOIN columns AS a ON a.attrelid = it.oid AND a.attgenerated <> ''
      JOIN pg_catalog.pg_attrdef AS d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
    UNION ALL
    SELECT 'pg_catalog.pg_constraint'::regclass, k.oid
      FROM made_of AS m
      JOIN pg_catalog.pg_constraint AS k ON k.contypid = m.type
    UNION ALL
    SELECT 'pg_catalog.pg_type'::regclass, m.type FROM made_of AS m
), code AS (
    SELECT EXISTS (
               SELECT FROM defined AS d
                 JOIN pg_catalog.pg_depend AS u ON u.classid = d.class AND u.objid = d.oid
                 LEFT JOIN pg_catalog.pg_proc AS f
                   ON u.refclassid = 'pg_catalog.pg_proc'::regclass AND f.oid = u.refobjid
                 LEFT JOIN pg_catalog.pg_operator AS o
                   ON u.refclassid = 'pg_catalog.pg_operator'::regclass AND o.oid = u.refobjid
                 JOIN pg_catalog.pg_roles AS r ON r.oid IN (f.proowner, o.oprowner)
                WHERE NOT r.rolsuper OR f.prolang NOT IN (12, 13)
           ) OR EXISTS (
               -- These of PostgreSQL's own functions run SQL that they are given.
               SELECT FROM defined AS d
                WHERE d.class = 'pg_catalog.pg_constraint'::regclass
                  AND pg_catalog.pg_get_constraintdef(d.oid) ~ '_to_xml|ts_stat|ts_rewrite'
           ) OR i.replaces AS of_users, i.replaces
      -- UPDATE can't set an identity that is GENERATED ALWAYS. The statement that replaces the row can't be a subquery.
      FROM (SELECT EXISTS (SELECT FROM it
                             JOIN pg_catalog.pg_index AS x ON x.indexrelid = it.key
                             JOIN columns AS a ON a.attrelid = it.oid AND a.attidentity = 'a'
                            WHERE a.attnum <> ALL (x.indkey[0:x.indnkeyatts - 1]))) AS i(replaces)
), cols AS (
    SELECT pg_catalog.string_agg(
               CASE WHEN a.atttypid IN ('bool'::regtype, 'bytea'::regtype, 'int2'::regtype,
                                        'int4'::regtype, 'int8'::regtype, 'uuid'::regtype,
                                        'date'::regtype, 'time'::regtype, 'timestamp'::regtype,
                                        'timestamptz'::regtype)
                    THEN pg_catalog.quote_ident(a.attname)
                    ELSE pg_catalog.format('(%s COLLATE "C")',
                             pg_catalog.format(a.written, pg_catalog.quote_ident(a.attname))) END,
               ', ' ORDER BY a.attname) AS list,
           pg_catalog.format('pg_catalog.jsonb_object(%L::text[], ARRAY[%s])::text',
               pg_catalog.array_agg(a.attname::text ORDER BY a.attname),
               pg_catalog.string_agg(pg_catalog.format(a.written,
                   pg_catalog.format('pgaa_row.%I', a.attname)), ', ' ORDER BY a.attname)) AS shown,
           pg_catalog.string_agg(pg_catalog.concat_ws(' ', a.attname,
               pg_catalog.format_type(a.atttypid, a.atttypmod)), ', ' ORDER BY a.attname) AS shape
      FROM columns AS a
      JOIN it ON it.oid = a.attrelid
), settable AS (
    SELECT a.attname, a.attnum, a.attidentity, a.attgenerated <> '' AS is_generated, a.has_spellings,
           pg_catalog.format(a.written, pg_catalog.quote_ident(a.attname)) AS text,
           pg_catalog.format(a.read, pg_catalog.format('($1::text[])[%s]', a.place)) AS given,
           pg_catalog.format(a.read, pg_catalog.format('($2::text[])[%s]', a.place)) AS repaired,
           pg_catalog.format(a.read, pg_catalog.format('(pgaa_given.v ->> %s)', a.place - 1)) AS listed
      FROM (SELECT c.*, pg_catalog.row_number() OVER (ORDER BY c.attname) AS place
              FROM columns AS c
              JOIN it ON it.oid = c.attrelid
             WHERE c.attgenerated <> 'v') AS a
), parts_of_row AS (
    SELECT pg_catalog.string_agg(s.text, ', ' ORDER BY s.attname) AS texts,
           pg_catalog.string_agg(pg_catalog.format('coalesce(pg_catalog.octet_length(%s), 0)::int8',
               s.text), ' + ') AS bytes,
           pg_catalog.string_agg(pg_catalog.format('WHEN %L THEN %s', s.attname, s.text), ' ')
               AS named_texts,
           pg_catalog.string_agg(pg_catalog.quote_ident(s.attname), ', '
               ORDER BY s.attname) FILTER (WHERE NOT s.is_generated) AS names,
           pg_catalog.string_agg(s.repaired, ', ' ORDER BY s.attname) FILTER (WHERE NOT s.is_generated) AS repaired,
           pg_catalog.string_agg(s.listed, ', ' ORDER BY s.attname) FILTER (WHERE NOT s.is_generated) AS listed,
           -- Only the server module can store a given value in a generated column.
           pg_catalog.bool_or(s.is_generated)
               AND coalesce(pg_catalog.current_setting('pgaa.module_version', true), '') <> '' AS by_module,
           pg_catalog.string_agg(pg_catalog.format('%I = %s', s.attname, s.repaired), ', '
               ORDER BY s.attname) FILTER (WHERE s.attidentity <> 'a' AND NOT s.is_generated AND NOT EXISTS (
                   SELECT FROM pg_catalog.pg_index AS x
                    WHERE x.indexrelid = it.key AND NOT s.has_spellings
                      AND s.attnum = ANY (x.indkey[0:x.indnkeyatts - 1]))) AS sets,
           pg_catalog.array_agg(s.attname::text ORDER BY s.attname) AS list
      FROM settable AS s, it
), given AS (
    -- The row that the values are of, under the names of its columns: what an index says of a row
    -- can be said of it.
    SELECT pg_catalog.format('(SELECT %s) AS %I', pg_catalog.string_agg(
               pg_catalog.format('%s AS %I', s.given, s.attname), ', ' ORDER BY s.attname),
               pg_catalog.min(it.relname)) AS row
      FROM settable AS s, it
), ruled(so) AS (
    -- PostgreSQL refuses ON CONFLICT where there are such rules, also those that don't fire.
    SELECT EXISTS (SELECT FROM pg_catalog.pg_rewrite AS u, it WHERE u.ev_class = it.oid AND u.ev_type IN ('2', '3'))
), uniques AS (
    -- What no two rows may have in common: by unique indexes of all kinds, and by exclusion constraints.
    SELECT pg_catalog.string_agg(pg_catalog.concat_ws(' AND ', '(' || u.same, u.there, u.here) || ')',
               ' OR ') AS same,
           pg_catalog.bool_or(u.deferrable) AS deferrable
      FROM (SELECT pg_catalog.string_agg(pg_catalog.format(
                       CASE WHEN x.indnullsnotdistinct THEN '(%1$s %2$s %3$s OR pg_catalog.num_nulls(%1$s, %3$s) = 2)'
                            ELSE '%s %s %s' END,
                       k.what,
                       CASE WHEN x.indisexclusion
                            THEN pg_catalog.format('OPERATOR(%I.%s)', l.nspname, o.oprname)
                            WHEN f.oprname IS NOT NULL THEN pg_catalog.format('OPERATOR(%I.%s)', f.nspname, f.oprname)
                            ELSE '=' END,
                       coalesce(s.given, pg_catalog.format('(SELECT %s FROM %s)', k.what, g.row))
                           || pgaa.collate_clause(x.indcollation[p.place - 1])),
                       ' AND ') AS same,
                   w.holds AS there,
                   '(SELECT ' || w.holds || ' FROM ' || g.row || ')' AS here,
                   pg_catalog.bool_or(NOT x.indimmediate) AS deferrable
              FROM it
             CROSS JOIN given AS g
              JOIN pg_catalog.pg_index AS x ON x.indrelid = it.oid
             CROSS JOIN LATERAL pg_catalog.generate_series(1, x.indnkeyatts) AS p(place)
             CROSS JOIN LATERAL (SELECT pg_catalog.pg_get_indexdef(x.indexrelid, p.place, false)
                                            AS what) AS k
             CROSS JOIN LATERAL (SELECT '(' || pg_catalog.pg_get_expr(x.indpred, x.indrelid) || ')'
                                            AS holds) AS w
              LEFT JOIN settable AS s ON s.attnum = x.indkey[p.place - 1]
              LEFT JOIN pg_catalog.pg_constraint AS e ON e.conindid = x.indexrelid AND e.contype = 'x'
              LEFT JOIN pg_catalog.pg_operator AS o ON o.oid = e.conexclop[p.place]
              LEFT JOIN pg_catalog.pg_namespace AS l ON l.oid = o.oprnamespace
              -- Of types of extensions, "=" by the index itself.
              LEFT JOIN LATERAL (
                   SELECT h.nspname, q.oprname
                     FROM pg_catalog.pg_opclass AS y
                     JOIN pg_catalog.pg_amop AS m ON m.amopfamily = y.opcfamily AND m.amopstrategy = 3
                      AND m.amoplefttype = y.opcintype AND m.amoprighttype = y.opcintype
                     JOIN pg_catalog.pg_operator AS q ON q.oid = m.amopopr
                     JOIN pg_catalog.pg_namespace AS h ON h.oid = q.oprnamespace AND h.nspname <> 'pg_catalog'
                    WHERE x.indisunique AND y.oid = x.indclass[p.place - 1]) AS f ON true
             WHERE (x.indisexclusion OR x.indisunique) AND x.indexrelid <> it.key
             GROUP BY x.indexrelid, w.holds, g.row) AS u
), pk AS (
    SELECT pg_catalog.string_agg(pg_catalog.quote_ident(a.attname), ', ' ORDER BY k.place) AS list,
           -- What is compared with `after` and `upto`. All releases must put a row into the same range.
           pg_catalog.string_agg(CASE WHEN a.plain THEN pg_catalog.quote_ident(a.attname) ELSE pg_catalog.format(
               '(%s COLLATE "C")', pg_catalog.format(a.written, pg_catalog.quote_ident(a.attname))) END, ', '
               ORDER BY k.place) AS compared,
           pg_catalog.string_agg(pg_catalog.format(a.written, pg_catalog.quote_ident(a.attname)), ', '
               ORDER BY k.place) AS texts,
           pg_catalog.string_agg(pg_catalog.format(CASE WHEN a.plain THEN a.read ELSE '%s' END,
               pg_catalog.format('($1::text[])[%s]', k.place)), ', ' ORDER BY k.place) AS after,
           pg_catalog.string_agg(pg_catalog.format(CASE WHEN a.plain THEN a.read ELSE '%s' END,
               pg_catalog.format('($2::text[])[%s]', k.place)), ', ' ORDER BY k.place) AS upto,
           pg_catalog.string_agg(pgaa.equality(it.oid, a.attname, pg_catalog.quote_ident(a.attname),
               pg_catalog.format(a.read, pg_catalog.format('($1::text[])[%s]', k.place))), ' AND ' ORDER BY k.place) AS keyed,
           pg_catalog.string_agg(pgaa.equality(it.oid, a.attname, pg_catalog.quote_ident(a.attname),
               pg_catalog.format(a.read, pg_catalog.format('($2::text[])[%s]', k.place))), ' AND ' ORDER BY k.place) AS given,
           -- The keys that are asked for, as the columns pgaa_key_1, ...
           pg_catalog.string_agg(pg_catalog.format('%s%s AS %s', pg_catalog.format(a.read, y.value),
               pgaa.collate_clause(x.indcollation[k.place - 1]), y.name), ', ' ORDER BY k.place) AS named,
           pg_catalog.string_agg(y.name, ', ' ORDER BY k.place) AS named_list,
           pg_catalog.string_agg(pg_catalog.format(a.written, y.name), ', ' ORDER BY k.place) AS named_keys,
           pg_catalog.string_agg(pgaa.equality(it.oid, a.attname, pg_catalog.quote_ident(a.attname), y.name),
               ' AND ' ORDER BY k.place) AS is_named,
           pg_catalog.string_agg(CASE WHEN a.has_spellings AND pgaa.has_hash(a.base) THEN y.name
               ELSE pg_catalog.format('(%s COLLATE "C")', pg_catalog.format(a.written, y.name)) END, ', ' ORDER BY k.place) AS hashed,
           pg_catalog.bool_or(a.has_spellings) AS has_spellings,
           pg_catalog.string_agg(pg_catalog.format('pg_catalog.starts_with((%s) COLLATE "C", %s)',
               pg_catalog.format(a.written, pg_catalog.format('pgaa_row.%I', a.attname)), y.value),
               ' AND ' ORDER BY k.place) AS begins,
           pg_catalog.string_agg(pg_catalog.format(a.written,
               pg_catalog.format('(%s)', pg_catalog.format(a.read, y.value))), ', '
               ORDER BY k.place) AS canonical,
           pg_catalog.array_agg(a.attname::text ORDER BY k.place) AS names,
           -- A subscript would read all elements before its own.
           pg_catalog.format('ROWS FROM (%s) WITH ORDINALITY AS w(%s, i)', pg_catalog.string_agg(pg_catalog.format(
               'pg_catalog.unnest(ARRAY(SELECT u.v FROM pg_catalog.unnest($1::text[]) WITH ORDINALITY AS u(v, n) WHERE u.n %% %s = %s))',
               x.indnkeyatts, k.place % x.indnkeyatts), ', ' ORDER BY k.place),
               pg_catalog.string_agg(pg_catalog.concat('v', k.place), ', ' ORDER BY k.place)) AS asked,
           pg_catalog.max(x.indnkeyatts) AS width
      FROM it
      JOIN pg_catalog.pg_index AS x ON x.indexrelid = it.key
     CROSS JOIN LATERAL pg_catalog.unnest(x.indkey) WITH ORDINALITY AS k(attnum, place)
      JOIN columns AS a ON a.attrelid = x.indrelid AND a.attnum = k.attnum
     CROSS JOIN LATERAL (SELECT pg_catalog.concat('w.v', k.place) AS value, pg_catalog.concat('pgaa_key_', k.place) AS name) AS y
     WHERE k.place <= x.indnkeyatts
), parts AS (
    SELECT it.oid, r.by_module, it.name, it.owner, code.of_users, code.replaces, ruled.so AS ruled, cols.list, cols.shape, cols.shown, uniques.same,
           coalesce(uniques.deferrable, false) AS deferrable,
           pk.list AS key, pk.compared, pk.texts, pk.names AS key_names, pk.begins, pk.canonical,
           pk.keyed, pk.given, pk.named_list, pk.named_keys, pk.hashed, pk.has_spellings, pk.asked, n.named,
           pg_catalog.format('%s, ONLY %s WHERE %s', n.named, it.name, pk.is_named) AS found,
           r.texts AS values, r.bytes, r.named_texts, r.names, r.repaired, r.listed, r.sets, r.list AS columns,
           pg_catalog.format('($1::text[] IS NULL OR (%s) > (%s)) '
               'AND ($2::text[] IS NULL OR (%s) <= (%s)) AND %s',
               pk.compared, pk.after, pk.compared, pk.upto, (SELECT d.condition FROM dumped AS d WHERE d.oid = it.oid)) AS range,
           -- A statement is parsed again if another table has taken the name meanwhile.
           pg_catalog.format('pg_catalog.to_regclass(%L)::oid = %L::oid', it.name, it.oid)
               || CASE WHEN code.of_users THEN '' ELSE ' AND EXISTS (SELECT FROM stamp)' END AS due
      FROM it, code, cols, pk, parts_of_row AS r, uniques, ruled,
           LATERAL (SELECT pg_catalog.format('(SELECT w.i AS pgaa_place, %s FROM %s OFFSET 0) AS pgaa_asked', pk.named, pk.asked)) AS n(named)
     WHERE pk.width IS NOT NULL
), held AS (
    -- The row to be repaired, if it still is what was seen.
    SELECT pg_catalog.format('(SELECT pgaa_row.ctid AS pgaa_place, %s AS pgaa_was '
               'FROM ONLY %s AS pgaa_row '
               'WHERE %s AND (%s) AND pgaa_row.xmin::text = ($3::text[])[1] '
               'FOR UPDATE OF pgaa_row SKIP LOCKED) AS pgaa_held',
               p.shown, p.name, p.due, p.keyed) AS row
      FROM parts AS p
), reading(place, types, query) AS (
    SELECT r.*
      FROM parts AS p
     CROSS JOIN LATERAL (VALUES
       (1, '{int8,int8,int8}'::text[], pg_catalog.format('SELECT pg_catalog.count(*), '
           'coalesce(pg_catalog.bit_xor(pg_catalog.hash_record_extended(x.r, 0)), 0), '
           'coalesce(pg_catalog.bit_xor(pg_catalog.hash_record_extended(x.r, 1)), 0) '
           'FROM (SELECT ROW(%s) AS r FROM ONLY %s WHERE %s) AS x',
           p.list, p.name, p.range)),
       (2, '{text[]}', pg_catalog.format('SELECT ARRAY[%s] FROM ONLY %s WHERE %s ORDER BY %s '
           'OFFSET ($3::text[])[1]::int8 - 1 LIMIT 1', p.texts, p.name, p.range, p.compared)),
       (3, '{text[],int8,int8}', pg_catalog.format(
           'SELECT ARRAY[%s], pg_catalog.hash_record_extended(ROW(%s), 0), '
           'pg_catalog.hash_record_extended(ROW(%s), 1) FROM ONLY %s WHERE %s '
           'LIMIT ($3::text[])[1]::int8', p.texts, p.list, p.list, p.name, p.range)),
       (4, '{text[],int8,int8}', pg_catalog.format(
           'SELECT ARRAY[%s], pg_catalog.hash_record_extended(ROW(%s), 0), '
           'pg_catalog.hash_record_extended(ROW(%s), 1) FROM %s',
           p.named_keys, p.list, p.list, p.found)),
       (5, '{text[],int8,int8,int8,int8,int8}', pg_catalog.format('SELECT y.k, y.a, y.b, y.x, '
           '(pg_catalog.date_part(''epoch'', (y.s).timestamp) * 1000000)::int8, (y.s).roident::int8 FROM ('
           'SELECT ARRAY[%s] AS k, pg_catalog.hash_record_extended(ROW(%s), 0) AS a, '
           'pg_catalog.hash_record_extended(ROW(%s), 1) AS b, xmin::text::int8 AS x, '
           'pg_catalog.pg_xact_commit_timestamp_origin(xmin) AS s '
           'FROM %s OFFSET 0) AS y',
           p.named_keys, p.list, p.list, p.found)),
       (6, '{text[]}', pg_catalog.format('SELECT ARRAY[%s] FROM %s ORDER BY w.i',
           p.canonical, p.asked)),
       (7, '{text[]}', pg_catalog.format('SELECT ARRAY[%s] FROM ONLY %s AS pgaa_row WHERE EXISTS ('
           'SELECT FROM %s WHERE %s) LIMIT ($2::text[])[1]::int8',
           p.texts, p.name, p.asked, p.begins)),
       (8, '{text[],int8,text[]}', pg_catalog.format(
           'SELECT ARRAY[%s], xmin::text::int8, CASE WHEN %s <= ($2::text[])[1]::int8 THEN ARRAY[%s] END '
           'FROM %s',
           p.named_keys, p.bytes, p.values, p.found)),
       (9, '{text[]}', pg_catalog.format('SELECT ARRAY[%s] FROM ONLY %s WHERE (%s) AND NOT (%s) '
           'ORDER BY pg_catalog.pg_xact_commit_timestamp(xmin) DESC NULLS LAST',
           p.texts, p.name, coalesce(p.same, 'false'), p.given)),
       (10, '{int8,text}', pg_catalog.format('SELECT y.x, pg_catalog.substr(y.t, '
           '($2::text[])[2]::int4, ($2::text[])[3]::int4) FROM (SELECT xmin::text::int8 AS x, '
           'CASE ($2::text[])[1] %s END AS t FROM ONLY %s WHERE %s OFFSET 0) AS y',
           p.named_texts, p.name, p.keyed)),
       (11, '{int8,text[]}', pg_catalog.format('SELECT xmin::text::int8, ARRAY[%s] FROM ONLY %s WHERE %s FOR UPDATE',
           p.texts, p.name, p.keyed)),
       (12, '{int8,int8}', pg_catalog.format('SELECT pg_catalog.hash_record_extended(ROW(%s), 0), '
           'pg_catalog.dense_rank() OVER (ORDER BY %s) FROM %s ORDER BY pgaa_place', p.hashed, p.named_list, p.named))
           ) AS r(place, types, query)
), repairing(place, query) AS (
    SELECT r.*
      FROM parts AS p
     CROSS JOIN held AS h
     CROSS JOIN LATERAL (VALUES
       (1, CASE WHEN p.by_module THEN pg_catalog.format('SELECT ARRAY[NULL::text] WHERE %s AND $3::text[] IS NULL '
           'AND NOT EXISTS (SELECT FROM ONLY %s WHERE %s)', p.due, p.name, p.keyed)
           ELSE pg_catalog.format('INSERT INTO %s AS pgaa_row (%s) OVERRIDING SYSTEM VALUE '
           'SELECT %s WHERE %s AND $3::text[] IS NULL %s '
           'RETURNING ARRAY[NULL, %s]', p.name, p.names, p.repaired, p.due,
           CASE WHEN p.ruled THEN pg_catalog.format('AND NOT EXISTS (SELECT FROM ONLY %s WHERE %s)', p.name, p.keyed)
                ELSE pg_catalog.format('ON CONFLICT (%s) DO NOTHING', p.key) END, p.shown) END),
       (2, CASE WHEN p.by_module THEN 'SELECT ARRAY[pgaa_held.pgaa_was] FROM ' || h.row
           WHEN p.replaces AND NOT p.ruled THEN pg_catalog.format('WITH pgaa_old AS (DELETE FROM ONLY %1$s AS pgaa_row '
           'USING %2$s WHERE %3$s AND pgaa_row.ctid = pgaa_held.pgaa_place RETURNING pgaa_held.pgaa_was) '
           'INSERT INTO %1$s AS pgaa_row (%4$s) OVERRIDING SYSTEM VALUE SELECT %5$s FROM pgaa_old '
           'RETURNING ARRAY[(TABLE pgaa_old), %6$s]', p.name, h.row, p.keyed, p.names, p.repaired, p.shown)
           WHEN p.sets IS NOT NULL THEN pg_catalog.format('UPDATE ONLY %s AS pgaa_row SET %s '
           'FROM %s WHERE %s AND pgaa_row.ctid = pgaa_held.pgaa_place '
           'RETURNING ARRAY[pgaa_held.pgaa_was, %s]', p.name, p.sets, h.row, p.keyed, p.shown) END),
       (3, pg_catalog.format('DELETE FROM ONLY %s AS pgaa_row USING %s '
           'WHERE %s AND pgaa_row.ctid = pgaa_held.pgaa_place AND $2::text[] IS NULL '
           'RETURNING ARRAY[pgaa_held.pgaa_was, NULL]', p.name, h.row, p.keyed))
           ) AS r(place, query)
), finished(kind, place, query) AS (
    SELECT 'reading', r.place, CASE WHEN NOT p.of_users THEN r.query ELSE (
               SELECT pg_catalog.format('SELECT %s FROM pgaa.run_as(%L, NULL, %L, $1::text[], %s, %s) AS r',
                          pg_catalog.string_agg(pg_catalog.format('r[%s]::%s', t.place, t.name), ', '
                              ORDER BY t.place),
                          p.owner,
                          pg_catalog.format('SELECT ARRAY[%s] FROM (%s) AS r(%s)',
                              pg_catalog.string_agg(pg_catalog.format('r.c%s::text', t.place), ', '
                                  ORDER BY t.place),
                              r.query,
                              pg_catalog.string_agg(pg_catalog.format('c%s', t.place), ', '
                                  ORDER BY t.place)),
                          CASE WHEN r.place IN (1, 2, 3, 7, 8, 9, 10) THEN '$2::text[]' ELSE 'NULL' END,
                          CASE WHEN r.place IN (2, 3) THEN '$3::text[]' ELSE '''{}''' END)
                 FROM pg_catalog.unnest(r.types) WITH ORDINALITY AS t(name, place)) END
      FROM parts AS p, reading AS r
    UNION ALL
    SELECT 'repairing', m.place,
           'WITH stamp AS MATERIALIZED (SELECT pg_catalog.pg_replication_origin_xact_setup('
               '''0/1'', ''epoch''::timestamptz + $8::int8 * interval ''1 microsecond'') '
               'WHERE pg_catalog.clock_timestamp() '
               '< ''epoch''::timestamptz + $9::int8 * interval ''1 microsecond''), done(was_is) AS ('
           || CASE WHEN p.by_module AND m.place < 3 THEN pg_catalog.format(
                  'SELECT ARRAY[f.was[1], pg_catalog.jsonb_object(%1$L::text[], $2::text[])::text] FROM (%2$s OFFSET 0) AS f(was) '
                  'WHERE pgaa.write_repair(%3$L::oid, CASE WHEN f.was[1] IS NOT NULL THEN pg_catalog.jsonb_object(%4$L::text[], $1::text[]) END, '
                  'pg_catalog.jsonb_object(%1$L::text[], $2::text[]))', p.columns, q.query, p.oid, p.key_names)
                   ELSE q.query END
           || '), noted AS (INSERT INTO pgaa.repairs '
               '(relation, key, rule, before, after, author, committed_at) '
               'SELECT $4::text, $1::text[], $5::text, '
               'CASE WHEN pg_catalog.octet_length(d.was_is[1]) < 100000 THEN d.was_is[1]::jsonb END, '
               'CASE WHEN pg_catalog.octet_length(d.was_is[2]) < 100000 THEN d.was_is[2]::jsonb END, '
               '$6::uuid, ''epoch''::timestamptz + $7::int8 * interval ''1 microsecond'' FROM done AS d), '
               'recorded AS (INSERT INTO pgaa.incident_outbox '
               '(id, kind, relation, key, lost_row, kept_row, other_relation, other_key) '
               'SELECT pgaa.incident_id(k.kind, $4::text, $1::text[], pg_catalog.concat($11::int8)), k.kind, $4::text, $1::text[], '
               'd.was_is[1]::json, d.was_is[2]::json, $4::text, $10::text[] FROM done AS d CROSS JOIN LATERAL '
               '(SELECT CASE WHEN d.was_is[2] IS NULL THEN ''removed'' ELSE ''undone'' END) AS k(kind) '
               'WHERE $10::text[] IS NOT NULL ON CONFLICT DO NOTHING) '
               'SELECT pg_catalog.count(pgaa.check_counters($4::text, $1::text[], '
               'CASE WHEN $12::boolean THEN d.was_is[1] END, d.was_is[2], $8::int8)) FROM done AS d'
      FROM parts AS p, repairing AS m,
           LATERAL (SELECT CASE WHEN m.query IS NULL OR NOT p.of_users THEN m.query ELSE pg_catalog.format(
                               'SELECT pgaa.run_as(%L, NULL, %L, $1::text[], $2::text[], $3::text[]) FROM stamp',
                               p.owner, m.query) END) AS q(query)
    UNION ALL
    SELECT 'repairing', 4, CASE WHEN NOT (p.of_users OR p.ruled OR p.deferrable OR p.by_module) THEN pg_catalog.format(
           'WITH stamp AS MATERIALIZED (SELECT pg_catalog.pg_replication_origin_xact_setup('
               '''0/1'', ''epoch''::timestamptz + $6::int8 * interval ''1 microsecond'')), '
           'done(key, shown) AS (INSERT INTO %s AS pgaa_row (%s) OVERRIDING SYSTEM VALUE '
               'SELECT %s FROM pg_catalog.jsonb_array_elements($1::text::jsonb) AS pgaa_given(v) '
               'WHERE %s '
               'AND pg_catalog.clock_timestamp() < ''epoch''::timestamptz + $7::int8 * interval ''1 microsecond'' '
               'ON CONFLICT DO NOTHING RETURNING ARRAY[%s], %s) '
           'INSERT INTO pgaa.repairs (relation, key, rule, after, author, committed_at) '
           'SELECT $2::text, d.key, $3::text, CASE WHEN pg_catalog.octet_length(d.shown) < 100000 THEN d.shown::jsonb END, '
               '$4::uuid, ''epoch''::timestamptz + $5::int8 * interval ''1 microsecond'' FROM done AS d RETURNING key',
           p.name, p.names, p.listed, p.due, p.texts, p.shown) END
      FROM parts AS p
)
SELECT pg_catalog.hashtextextended(p.shape || ' | ' || p.key, 0) AS shape, p.of_users,
       ARRAY(SELECT f.query FROM finished AS f WHERE f.kind = 'reading' ORDER BY f.place) AS reading_queries,
       ARRAY(SELECT f.query FROM finished AS f WHERE f.kind = 'repairing' ORDER BY f.place) AS repairing_queries,
       p.key_names, p.columns, p.deferrable, p.has_spellings
  FROM parts AS p
