-- export_transaction
-- Run on the provider by psql: what the transaction :xid with its commit at :'commit' has changed,
-- as test_decoding writes it, each change in one line as a JSON string, read through a copy of the slot
-- :'slot' that ends with the session. The slot itself stays where it is.
-- Of the :later bytes of WAL behind it, the transactions follow that have changed the same tables, and all
-- between them; but none from the first on that has changed the schema, roles or the like, or emptied a table.
-- All are recorded with the first one's commit time. So none follows that has a row change, which needs its own time
-- to find its row. Unless :'local', the provider has only applied the transaction, and no other follows.
SELECT pg_catalog.format('pgaa_read_%s', pg_catalog.pg_backend_pid()) AS copy
\gset
SELECT pg_catalog.pg_copy_logical_replication_slot(:'slot', :'copy', true, 'test_decoding')
\g /dev/null
\set FETCH_COUNT 100
WITH change AS MATERIALIZED (
    SELECT pg_catalog.row_number() OVER () AS place, c.lsn, c.xid::text AS xid, c.data
      FROM pg_catalog.pg_logical_slot_peek_changes(
               :'copy', (:'commit'::pg_lsn + 1 + :later), NULL, 'only-local', :'local') AS c
     WHERE (:'local' OR c.xid::text = :'xid')
       AND (NOT pg_catalog.starts_with(c.data, 'message: ')
            OR NOT :'local' AND pg_catalog.starts_with(c.data, 'message: transactional: 1 prefix: pgaa.skipped, '))
), transaction AS MATERIALIZED (
    SELECT c.xid, pg_catalog.min(c.place) AS first, pg_catalog.max(c.place) AS last,
           pg_catalog.array_agg(DISTINCT pg_catalog.split_part(c.data, ': ', 1))
               FILTER (WHERE pg_catalog.starts_with(c.data, 'table ')
                         AND NOT pg_catalog.starts_with(c.data, 'table pgaa.')) AS tables,
           pg_catalog.bool_or(c.data ~ '^table .*: TRUNCATE: '
               OR c.data ~ '^table pgaa[.](home_term|incident|incident_decision|role|schema_change|schema_term|sequence_value|server|withdrawn_[a-z]+): ') AS alone,
           pg_catalog.bool_or(pg_catalog.starts_with(c.data, 'table pgaa.row_change: ')) AS timed
      FROM change AS c
     GROUP BY c.xid
), named AS (
    SELECT t.* FROM transaction AS t WHERE t.xid = :'xid'
), chosen AS (
    SELECT n.first, greatest(n.last, pg_catalog.max(t.last)) AS last
      FROM named AS n
      LEFT JOIN transaction AS t
             ON t.first > n.last AND t.tables && n.tables AND NOT n.alone
            AND NOT EXISTS (SELECT FROM transaction AS a
                             WHERE (a.alone OR a.timed) AND a.first > n.last AND a.first <= t.first)
     GROUP BY n.first, n.last
)
SELECT c.lsn, CASE WHEN pg_catalog.starts_with(c.data, 'COMMIT')
                   THEN (extract(epoch FROM pg_catalog.pg_xact_commit_timestamp(c.xid::xid)) * 1000000)::int8 END,
       pg_catalog.to_json(c.data)
  FROM change AS c
  JOIN chosen AS o ON c.place BETWEEN o.first AND o.last
 ORDER BY c.place;
