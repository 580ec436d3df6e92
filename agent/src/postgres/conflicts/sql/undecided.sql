-- The conflicts that wait for a decision, oldest first, each as a JSON object. Reads only.
SELECT pg_catalog.json_build_object('id', u.conflict_id, 'provider', u.provider, 'commit', u.commit_lsn, 'xid', u.xid,
           'schema', u.object_schema, 'table', u.object_name, 'quoted', u.object, 'key', u.object_key,
           'cut', u.key_cut, 'local_xid', u.local_xid, 'later', u.later, 'older', u.older, 'row', u.older_row)::text
  FROM pgaa.undecided AS u
 ORDER BY u.conflict_id
