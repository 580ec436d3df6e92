-- See pgaa.probe_flush().
SELECT pgaa.probe_flush()
