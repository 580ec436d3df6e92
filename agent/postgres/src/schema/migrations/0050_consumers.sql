-- Migration 50: users' logical slots and subscriptions. Runs once, in a transaction. docs/design/feeds.md

-- Replicated: a logical slot that belongs to the mesh. Each node has a copy of it.
CREATE TABLE pgaa.feed (
    id int8 PRIMARY KEY,
    name text NOT NULL,
    plugin text NOT NULL,
    dropped_at timestamptz
);

-- Replicated: a period in which one node serves a feed. Only that node updates the row, and its LSNs are that node's.
CREATE TABLE pgaa.feed_term (
    feed int8,
    number int4,
    node text,
    node_name text,
    started_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
    -- The consumer's position in an earlier term, from which this one continues.
    continues int8,
    -- A hash of the consumer's role and publications.
    consumer_group int8,
    -- Where the term starts, until the consumer confirms an LSN in it.
    confirmed int8 NOT NULL,
    is_confirmed boolean NOT NULL,
    -- How far each author's transactions precede `confirmed`.
    cut jsonb NOT NULL,
    -- pgaa.feed_step has the commits up to this LSN.
    recorded int8 NOT NULL,
    read_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
    PRIMARY KEY (feed, number, node)
);

-- Replicated: the other nodes' commits in the WAL of a term's node, since the previous row.
CREATE TABLE pgaa.feed_step (
    feed int8,
    number int4,
    node text,
    recorded int8,
    -- The author of each replication origin.
    authors jsonb NOT NULL,
    -- For each commit: its end on that node, its origin, and its end on its author.
    ends int8[] NOT NULL,
    origins int8[] NOT NULL,
    author_ends int8[] NOT NULL,
    PRIMARY KEY (feed, number, node, recorded)
);

-- Replicated: the rows whose version at a consumer may differ from that of another node.
CREATE TABLE pgaa.feed_row (
    feed int8,
    number int4,
    id uuid,
    -- Must this term's node send the row again? Otherwise only the next one has to.
    is_due boolean,
    relation text NOT NULL,
    key text[] NOT NULL,
    may_be_missing boolean NOT NULL,
    state text NOT NULL DEFAULT 'queued' CHECK (state IN ('queued', 'withheld', 'deleted', 'sent')),
    -- An LSN after the commit that has sent it.
    sent_before int8,
    PRIMARY KEY (feed, number, id, is_due)
);

-- Not replicated: the feeds of which this node has had a slot.
CREATE TABLE pgaa.feed_slot (
    feed int8 PRIMARY KEY,
    node text NOT NULL,
    -- The slot's first position.
    start int8 NOT NULL,
    has_served boolean NOT NULL DEFAULT false,
    advance_at timestamptz NOT NULL DEFAULT '-infinity'
);

-- Not replicated: the rows that this node has recently resolved, merged or repaired, while there is a feed.
CREATE TABLE pgaa.contested_row (
    id uuid PRIMARY KEY,
    relation text NOT NULL,
    key text[] NOT NULL,
    -- May the row exist on one node, and not on another?
    may_be_missing boolean NOT NULL
);

-- Not replicated: the late commits that this node has undone, while there is a feed. Times are in microseconds since 2000, as in the WAL.
CREATE TABLE pgaa.undone_commit (committed_us int8 PRIMARY KEY, undone_us int8 NOT NULL);

-- How many other nodes must have received a transaction before a consumer gets it.
ALTER TABLE pgaa.local ADD feed_copies int4 NOT NULL DEFAULT 0;

-- Where the WAL ended when the node was emptied. A slot of that name that has confirmed more is a new one.
ALTER TABLE pgaa.stale_slot ADD emptied_at pg_lsn;

-- Not replicated. While it has a row, only the mesh commits here (agent/module/src/session/drain.rs).
CREATE TABLE pgaa.drain (id int8 PRIMARY KEY DEFAULT 1 CHECK (id = 1));

-- Not replicated: the enabled subscriptions that have no lasting worker.
CREATE TABLE pgaa.failing_subscription (subscription int8 PRIMARY KEY, since timestamptz NOT NULL DEFAULT pg_catalog.now());

-- Not replicated: the subscriptions that the agent has disabled, or whose tables it has dropped.
CREATE TABLE pgaa.stopped_subscription (
    subscription int8 PRIMARY KEY,
    was_enabled boolean NOT NULL,
    -- The rows of pg_subscription_rel that are missing, by the names of their tables.
    tables jsonb NOT NULL DEFAULT '{}'
)
