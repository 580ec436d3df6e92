-- Migration 47: nodes take blocks of a sequence. Runs once, in a transaction. None of these tables is replicated. The module reads their
-- columns by number (agent/module/src/locks/). docs/design/sequences.md

-- The value with the index i is origin + i * step. A cycle starts again after `period` values; otherwise that is 0.
CREATE TABLE pgaa.shared_sequence (
    sequence int8 PRIMARY KEY,
    id int8 NOT NULL,
    origin int8 NOT NULL,
    step int8 NOT NULL,
    stripe int8 NOT NULL,
    period int8 NOT NULL,
    -- This node has the values before the origin.
    owns_earlier boolean NOT NULL
);

-- This node has ceded its lanes up to the index `ceded`. A row may precede the schema change that gives a sequence this id.
CREATE TABLE pgaa.sequence_account (
    id int8 PRIMARY KEY,
    ceded int8 NOT NULL,
    blocks bytea NOT NULL DEFAULT '',
    changed_at timestamptz NOT NULL DEFAULT pg_catalog.now()
);

-- The holder of each lane. It is empty until a sequence is shared.
CREATE TABLE pgaa.sequence_lane (
    lane int4 PRIMARY KEY,
    node int8 NOT NULL
);

-- Identifies the WAL senders that have this node's positions in all sequences.
ALTER TABLE pgaa.local ADD informed_senders text NOT NULL DEFAULT ''
