-- Migration 49: positions decide which commits of a home stay, and each node undoes the others by itself. Runs once, in a transaction.
-- docs/design/late-commits.md
--
-- Only the inserts into these tables are replicated. Each node deletes their rows by itself.

-- Each term that a node has begun.
CREATE TABLE pgaa.term (
    id int8 PRIMARY KEY,
    home int8 NOT NULL,
    -- The latest term has the highest era and number. The era rises when the numbers start again, as they do after a restore.
    era int4 NOT NULL,
    number int8 NOT NULL,
    node int8 NOT NULL,
    -- The term that it continues, and the tickets of that term's commits which its node had applied.
    parent int8,
    kept int8multirange NOT NULL,
    -- How many servers gave the election no position; NULL if it was forced.
    missing int4
);

CREATE FUNCTION pgaa.receive_term() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER receive AFTER INSERT ON pgaa.term FOR EACH ROW EXECUTE FUNCTION pgaa.receive_term();
ALTER TABLE pgaa.term ENABLE REPLICA TRIGGER receive;

-- The commits of homes that a later term may still exclude. The module writes the columns by number
-- (agent/module/src/session/home/undo_log.rs).
CREATE TABLE pgaa.undo_log (
    term int8,
    ticket int8,
    -- All commits with a lower ticket precede this one in their author's WAL.
    watermark int8 NOT NULL,
    -- How many nodes had the commit before its client got an answer.
    copies int8 NOT NULL,
    schema_version text NOT NULL,
    -- A JSON array, or NULL if the commit has changed too much.
    changes text,
    PRIMARY KEY (term, ticket)
);

-- The commits that the latest term of their home excludes. This database doesn't have their effect, unless the home has replayed them.
CREATE TABLE pgaa.late_commit (
    id int8 PRIMARY KEY,
    term int8 NOT NULL,
    ticket int8 NOT NULL
);

-- Their changes, in order. Rows are JSON objects of texts. An insert has no old row, a delete no new one, and TRUNCATE neither.
CREATE TABLE pgaa.saved_change (
    late_commit int8,
    place int8,
    -- NULL for a logical message.
    relation text,
    schema_version text NOT NULL,
    old_row jsonb,
    new_row jsonb,
    PRIMARY KEY (late_commit, place)
);

-- The late commits that a home has replayed or withdrawn. A row is a change of that home's commit, so it is undone with that.
CREATE TABLE pgaa.late_outcome (
    late_commit int8 PRIMARY KEY,
    is_withdrawn boolean NOT NULL
)
