-- Puts the table with the OID $1 into the replication set that fits it, without copying anything.
SELECT pgaa.replicate_tables(ARRAY[$1::oid])
