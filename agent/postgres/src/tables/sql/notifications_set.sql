-- Applies cluster.notify ($1, NULL if unset). Idempotent.
UPDATE pgaa.local AS l SET sends_notifications = NOT l.sends_notifications
 WHERE l.sends_notifications <> coalesce($1::boolean, l.notifies_by_default)
