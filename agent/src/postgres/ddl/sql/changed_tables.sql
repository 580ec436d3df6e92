-- Tables that other nodes have changed. Since when rows of this node may have been unknown there, with a
-- second for the order in which commits get their times; the last change; and whether that is a second ago:
-- a migration changes a table several times. Microseconds since 1970; since 0: nobody knows, or this node has
-- lost rows of it. Reads only.
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname), t.relation,
       CASE WHEN pg_catalog.isfinite(t.since)
            THEN greatest((extract(epoch FROM t.since) * 1000000)::int8 - 1000000, 0) ELSE 0 END,
       (extract(epoch FROM t.changed_at) * 1000000)::int8,
       t.changed_at < pg_catalog.clock_timestamp() - interval '1 s'
  FROM pgaa.schema_changed_table AS t
  JOIN pg_catalog.pg_class AS c ON c.oid = t.relation AND c.relkind = 'r'
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
