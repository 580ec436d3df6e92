-- See pgaa.probe_commit().
SELECT pgaa.probe_commit()
