-- The members whose servers last reported a module before version $1. Reads only.
SELECT s.node FROM pgaa.server AS s WHERE (s.extensions -> 'pgaa module' ->> 0)::int4 < $1::int4
