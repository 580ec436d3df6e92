-- Stops this node's streams, and with them its locks across nodes, until its agent enables them again.
SELECT pglogical.alter_subscription_disable(s.sub_name, true) FROM pglogical.subscription AS s;
SELECT pgaa.receivers(true)
