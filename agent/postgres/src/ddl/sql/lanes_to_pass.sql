-- Should this node pass lanes on, if $1 are the members and $2 take writes? Reads only.
SELECT pgaa.lanes_to_pass($1::int8[], $2::int8[]) IS NOT NULL
