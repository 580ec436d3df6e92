-- Passes lanes on, so that the members $2 hold equal shares. $1 are all members. Needs the schema lease.
SELECT pgaa.pass_lanes($1::int8[], $2::int8[])
