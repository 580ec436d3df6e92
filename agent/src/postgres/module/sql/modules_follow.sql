-- Notes whether all members ($1) can apply row changes. Returns a row if that has changed.
SELECT true WHERE pgaa.follow_modules($1::uuid[])
