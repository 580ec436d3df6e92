-- The homes whose late commits this server has to replay. Also records any of its open terms as one of the homes $1 that pgaa.term lacks.
-- Idempotent.
SELECT ARRAY(SELECT h.home FROM (SELECT DISTINCT p.home FROM pgaa.pending_commits() AS p OFFSET 0) AS h
              WHERE h.home <> ALL ($1::int8[]) OR h.home = 0 AND NOT pgaa.has_one_writer() OR (pgaa.enter_site_phase(0, 9, 0, h.home, false))[2] = 2)
  FROM pgaa.record_first_terms($1::int8[])
