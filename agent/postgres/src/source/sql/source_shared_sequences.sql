-- Run on the source of a join: statements that note the shared sequences and the holders of the lanes. The joining node has no block
-- yet, and a resynchronised one must not use its former blocks. Reads only.
SELECT 'DELETE FROM pgaa.shared_sequence; DELETE FROM pgaa.sequence_lane; UPDATE pgaa.sequence_account SET blocks = '''';';
SELECT pg_catalog.format('INSERT INTO pgaa.shared_sequence VALUES (%L::pg_catalog.regclass, %L, %L, %L, %L, %L, false);',
                         pg_catalog.format('%I.%I', n.nspname, c.relname), h.id, h.origin, h.step, h.stripe, h.period)
  FROM pgaa.shared_sequence AS h
  JOIN pg_catalog.pg_class AS c ON c.oid = h.sequence::oid AND c.relkind = 'S'
  JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
 UNION ALL
SELECT pg_catalog.format('INSERT INTO pgaa.sequence_lane SELECT * FROM ROWS FROM (pg_catalog.unnest(%L::int4[]), pg_catalog.unnest(%L::int8[]));',
                         pg_catalog.array_agg(l.lane), pg_catalog.array_agg(l.node))
  FROM pgaa.sequence_lane AS l
