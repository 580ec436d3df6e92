-- Adds conflicts that wait for a decision, a JSON array of objects.
INSERT INTO pgaa.undecided (
    provider, commit_lsn, xid, object_schema, object_name, object, object_key, key_cut, local_xid, later, older)
SELECT c.provider, c.commit, c.xid, c.schema, c."table", c.quoted, c.key, c.cut, c.local_xid, c.later, c.older
  FROM pg_catalog.json_to_recordset($1::text::json) AS c(
       provider uuid, commit pg_lsn, xid int8, schema text, "table" text, quoted text, key text[], cut boolean,
       local_xid int8, later text, older text)
