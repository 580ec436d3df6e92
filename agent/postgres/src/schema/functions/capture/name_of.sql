-- A relation's quoted name, with its schema. Functions that are installed without the server module call it too.
CREATE OR REPLACE FUNCTION pgaa.name_of(relation oid) RETURNS text LANGUAGE sql STABLE
    RETURN (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, relation, 0)).identity;
