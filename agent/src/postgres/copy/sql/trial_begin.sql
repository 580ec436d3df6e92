-- Begins a transaction that can't commit.
BEGIN;
CREATE TEMPORARY TABLE pgaa_trial (one int UNIQUE DEFERRABLE INITIALLY DEFERRED);
INSERT INTO pg_temp.pgaa_trial VALUES (1), (1)
