-- Has something here got another owner, which the other nodes have not been told of? Reads only.
-- After a join both lists are long and have no statistics, so an anti-join could take quadratic time.
SELECT EXISTS (SELECT c.object, c.changed_by::text FROM pgaa.changed_owners() AS c
               EXCEPT
               SELECT o.object, o.changed_by::text FROM pgaa.schema_owner AS o)
