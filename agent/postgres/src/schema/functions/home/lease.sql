-- The leases of the homes, which the server module keeps in shared memory (agent/module/src/session/home/). It replaces these bodies, and
-- lets only agents call them. Without it they return NULL, and the node can't be the home.
-- Phases: 0 closed, 1 prepared, 2 open, 3 draining.

-- Names the other members that vote, and the home for error messages.
CREATE OR REPLACE FUNCTION pgaa.describe_home(voters uuid[], name text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

-- Enters a phase for so long; any other number only reads. Returns the term, its phase, and whether a majority backs it.
CREATE OR REPLACE FUNCTION pgaa.enter_home_phase(term int8, phase int8, length_ms int8) RETURNS int8[]
    LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

-- Another member's grant, counted from this session's previous call. Returns the phase of `term`, whether a majority backs it,
-- and 1 if the grant was made. The last element is 2 instead if this server doesn't count the voter yet.
CREATE OR REPLACE FUNCTION pgaa.renew_home(term int8, voter uuid, length_ms int8) RETURNS int8[]
    LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

-- The same three for a site's home. `local` are the voters among the servers of this one's site. They decide a term that `is_of_site`.
CREATE OR REPLACE FUNCTION pgaa.describe_site_home(voters uuid[], name text, home int8, local uuid[]) RETURNS boolean
    LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE OR REPLACE FUNCTION pgaa.enter_site_phase(term int8, phase int8, length_ms int8, home int8, is_of_site boolean) RETURNS int8[]
    LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE OR REPLACE FUNCTION pgaa.renew_site_home(term int8, voter uuid, length_ms int8, home int8) RETURNS int8[]
    LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
