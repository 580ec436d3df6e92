-- Serves the requests $1 for one materialized view. $2 is the time from `views_due`.
SELECT pgaa.refresh_view($1::uuid[], $2::text::timestamptz)
