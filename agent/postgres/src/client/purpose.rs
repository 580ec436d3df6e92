//! The purposes of sessions, with their timeouts and server settings. Must not know who asks.

use super::pinned::{self, WAITS_FOR_NOBODY};
use super::session::APPLICATION_NAME;
use std::time::Duration;

/// A session's purpose, which determines its timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Observing: must never wait for somebody's lock.
    Observe,
    /// Short changes.
    Change,
    /// Steps that wait for other servers or for running transactions.
    Long,
    /// Copying whole tables: as long as it takes.
    Copy,
    /// Trying what a copy will do, in a transaction that is rolled back. It must set its own search path first.
    Trial,
    /// Hashing a range of rows: values look the same on all nodes.
    Compare,
    /// Hashing whole tables: the same, for as long as it takes.
    CompareWhole,
    /// Reading the WAL for what it says of rows: values look the same on all nodes.
    Decode,
    /// Repairing rows: must never wait long for somebody's lock.
    Repair,
    /// The queue of the row check, and the expiry of conflicts. Their tables grow from nothing to millions of rows.
    Queue,
    /// Standing in for an apply worker.
    Apply,
    /// The heartbeat. It is flushed like an application's commit, so that it has the same lag.
    Beat,
    /// Writing the user's rows as an application does.
    WriteBack,
    /// Conflicts from the inbox: what a crash takes back is read again.
    Record,
    /// The schema lease. What is published of it needn't be flushed: it reaches the disk before any
    /// transaction that uses it.
    Lease,
    /// Does nothing. A transaction that needs the schema lease ends it (see `schema_lease`).
    Bell,
}

struct Limits {
    statement_ms: u64,
    lock_ms: u64,
}

impl Purpose {
    fn limits(self) -> Limits {
        match self {
            Purpose::Observe => Limits {
                statement_ms: 3_000,
                lock_ms: 200,
            },
            Purpose::Change => Limits {
                statement_ms: 10_000,
                lock_ms: 3_000,
            },
            Purpose::Long => Limits {
                statement_ms: 60_000,
                lock_ms: 10_000,
            },
            Purpose::Copy | Purpose::Trial | Purpose::CompareWhole => Limits {
                statement_ms: 0,
                lock_ms: 10_000,
            },
            Purpose::Compare | Purpose::Queue | Purpose::WriteBack => Limits {
                statement_ms: 60_000,
                lock_ms: 3_000,
            },
            Purpose::Decode => Limits {
                statement_ms: 300_000,
                lock_ms: 3_000,
            },
            Purpose::Repair => Limits {
                statement_ms: 10_000,
                lock_ms: 2_000,
            },
            Purpose::Apply => Limits {
                statement_ms: 60_000,
                lock_ms: 5_000,
            },
            Purpose::Beat => Limits {
                statement_ms: 3_000,
                lock_ms: 1_000,
            },
            Purpose::Record => Limits {
                statement_ms: 20_000,
                lock_ms: 3_000,
            },
            Purpose::Lease => Limits {
                statement_ms: 3_000,
                lock_ms: 2_000,
            },
            Purpose::Bell => Limits {
                statement_ms: 0,
                lock_ms: 0,
            },
        }
    }

    /// The name in `pg_stat_activity`.
    pub(crate) fn application_name(self) -> &'static str {
        match self {
            // The function pgaa.wake_schema_lease() finds it by this.
            Purpose::Bell => "pgaa-agent: waits for schema changes",
            Purpose::Observe
            | Purpose::Change
            | Purpose::Long
            | Purpose::Copy
            | Purpose::Trial
            | Purpose::Compare
            | Purpose::CompareWhole
            | Purpose::Decode
            | Purpose::Repair
            | Purpose::Queue
            | Purpose::Beat
            | Purpose::WriteBack
            | Purpose::Record
            | Purpose::Apply
            | Purpose::Lease => APPLICATION_NAME,
        }
    }

    /// The deadline of a statement's first attempt; `None` if it takes as long as it takes.
    pub(crate) fn first_limit(self) -> Option<Duration> {
        Some(Duration::from_millis(self.limits().statement_ms)).filter(|it| !it.is_zero())
    }

    /// As a value of the parameter.
    pub(crate) fn statement_timeout(self) -> String {
        self.limits().statement_ms.to_string()
    }

    /// The word `options` of its connection.
    pub(crate) fn options(self) -> String {
        let Limits {
            statement_ms,
            lock_ms,
        } = self.limits();
        let (statement_ms, lock_ms) = (statement_ms.to_string(), lock_ms.to_string());
        let mut own = vec![
            ("statement_timeout", statement_ms.as_str()),
            ("lock_timeout", lock_ms.as_str()),
            ("idle_in_transaction_session_timeout", "20000"),
        ];
        if self != Purpose::Observe {
            // It commits nothing, and compares the server's settings with those that are needed.
            own.push(WAITS_FOR_NOBODY);
        }
        if matches!(self, Purpose::Compare | Purpose::Queue) {
            // Or each batch of keys would scan its whole table.
            own.push(("random_page_cost", "1"));
        }
        if self == Purpose::Repair {
            // The row stays queued until a later fence has flushed the commit.
            own.push(("synchronous_commit", "off"));
            // Each collision is an error, which the server would log with the statement and the row's values.
            own.push(("log_min_messages", "fatal"));
        }
        own.extend(match self {
            Purpose::Record | Purpose::Lease => Some(("synchronous_commit", "off")),
            // Its end is no news for the server's log.
            Purpose::Bell => Some(("log_min_messages", "panic")),
            // Triggers that fire for an application don't for a repair.
            Purpose::Repair | Purpose::Apply => Some(("session_replication_role", "replica")),
            // A server logs four lines, each with its statement, whenever somebody begins to decode
            // WAL: the agent does so every few seconds. It reports errors itself.
            Purpose::Decode => Some(("log_min_messages", "fatal")),
            Purpose::Queue => Some(("plan_cache_mode", "force_custom_plan")),
            // The script of postgis_topology returns to the session's default, and must find PostGIS there.
            Purpose::Trial => Some(("search_path", "pgaa_trial,public")),
            Purpose::Observe
            | Purpose::Change
            | Purpose::Long
            | Purpose::Copy
            | Purpose::Compare
            | Purpose::CompareWhole
            | Purpose::Beat
            | Purpose::WriteBack => None,
        });
        pinned::connection_options(&own)
    }
}
