-- The OIDs of the tables that need the server module's trigger. Reads only.
SELECT u.relation FROM pgaa.unprotected_tables() AS u(relation)
