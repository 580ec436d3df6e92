-- With writes.mode = "home" sequences have no ranges.
CREATE OR REPLACE FUNCTION pgaa.shares_sequences() RETURNS boolean LANGUAGE sql STABLE
    RETURN coalesce(pg_catalog.current_setting('pgaa.home_only', true) OPERATOR(pg_catalog.=) 'on', false);
