-- May this node have outdated rows, because it has skipped changes? Reads only.
SELECT EXISTS (SELECT FROM pgaa.suspects AS s WHERE NOT s.parked AND s.named_by IN ('conflict', 'skipped', 'repair'))
