-- Enables the subscriptions that were stopped, and notes those that keep failing.
SELECT pgaa.resume_subscriptions(), pgaa.watch_subscriptions()
