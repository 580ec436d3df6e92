-- Run on the source of a join: statements that note how far the nodes have gone in each sequence. Reads only.
SELECT pg_catalog.format('SELECT pgaa.note_positions(%L);', pg_catalog.jsonb_build_array(pgaa.position_json(p)))
  FROM pgaa.sequence_position AS p
 ORDER BY p.is_current
