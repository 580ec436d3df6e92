-- Run on the source of a join: a statement that gives this node the source's defaults. Reads only.
SELECT pg_catalog.format('UPDATE pgaa.local SET notifies_by_default = %L, sends_notifications = %L, controls_flow_by_default = %L;',
                         l.notifies_by_default, l.sends_notifications, l.controls_flow_by_default)
  FROM pgaa.local AS l
