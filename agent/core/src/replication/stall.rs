//! Diagnoses why an edge is slow or has stopped, from what its two processes are doing.
//!
//! Must not know how they are observed.

use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::NodeId;
use crate::wal_guard::format_size;
use std::net::SocketAddr;
use std::time::Duration;

/// An edge is examined when its last heartbeat is this old, or has taken this long. They are written once a second.
pub const LATE_MIN: Duration = Duration::from_millis(1900);

/// A shorter wait for a lock is routine.
const BLOCKED_MIN: Duration = Duration::from_secs(1);

/// A transaction is large if applying it takes this long.
const LARGE_MIN: Duration = Duration::from_secs(3);

/// Less lag than this is reported only with one of the causes above.
const SLOW_MIN: Duration = Duration::from_secs(10);

/// The least time between two rounds of connections to providers. Each connection starts a server process. In an overloaded mesh all
/// edges are late, so a fixed rate for each would keep them late.
#[must_use]
pub fn observation_interval(providers: usize) -> Duration {
    Duration::from_millis(500) * u32::try_from(providers.max(2) - 1).unwrap_or(u32::MAX)
}

/// The last observations of the late edges' senders, oldest first.
#[derive(Debug, Default)]
pub struct SenderObservations(Vec<(NodeId, Option<SenderObservation>)>);

impl SenderObservations {
    const PER_ROUND: usize = 2;

    /// Forgets the providers that are no longer `late`, and returns those to observe now.
    pub fn begin_round(&mut self, late: &[NodeId]) -> Vec<NodeId> {
        self.0.retain(|(provider, _)| late.contains(provider));
        let known = || self.0.iter().map(|(provider, _)| provider);
        let new = late.iter().filter(|it| known().all(|known| known != *it));
        new.chain(known()).take(Self::PER_ROUND).copied().collect()
    }

    /// Records an attempt to observe a sender.
    pub fn note(&mut self, provider: NodeId, sender: Option<SenderObservation>) {
        self.0.retain(|(known, _)| *known != provider);
        self.0.push((provider, sender));
    }

    /// The last observation since this provider's edge became late.
    #[must_use]
    pub fn get(&self, provider: NodeId) -> Option<&SenderObservation> {
        let (_, sender) = self.0.iter().find(|(known, _)| *known == provider)?;
        sender.as_ref()
    }
}

/// The holder of a lock that a stream waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockOwner {
    /// A session of an application.
    Session {
        /// The process ID.
        pid: i32,
        /// The session's role.
        role: String,
        /// As in `pg_stat_activity`.
        state: String,
    },
    /// A prepared transaction, with its identifier as an SQL literal if only one can be meant.
    Prepared(Option<String>),
}

/// An apply worker, or a WAL sender.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StreamProcess {
    /// The duration of its wait for a lock, and the lock's holder.
    pub blocked: Option<(Duration, LockOwner)>,
    /// The table that it waits for, or else one that it writes.
    pub table: Option<String>,
    /// The command tag of the schema change that it runs.
    pub statement: Option<String>,
    /// The age of its transaction.
    pub transaction_age: Duration,
    /// Does it wait to receive, or to send?
    pub waits_for_network: bool,
    /// WAL that a sender has not decoded yet.
    pub backlog_bytes: u64,
}

/// The edge's state on the provider's server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SenderObservation {
    /// The WAL sender, if there is one.
    Answered(Option<StreamProcess>),
    /// No connection could be made, for this reason.
    Unreachable(String),
    /// It refuses the mesh's connections with this error.
    Refused(String),
}

/// An edge that is late, from a provider whose agent answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LateEdge {
    /// The provider's name.
    pub provider: String,
    /// The address of its server.
    pub address: SocketAddr,
    /// How late it is.
    pub lag: Duration,
    /// The local apply worker, if one runs.
    pub worker: Option<StreamProcess>,
    /// The error with which the last one has ended, outside of any transaction.
    pub last_error: Option<String>,
    /// The other end.
    pub sender: SenderObservation,
}

impl LateEdge {
    /// The cause with its remedy, if one is evident.
    #[must_use]
    pub fn cause(&self) -> Option<Finding> {
        Some(Finding {
            subject: Subject::peers([&self.provider]),
            ..self.diagnose()?
        })
    }

    fn diagnose(&self) -> Option<Finding> {
        let name = &self.provider;
        if let Some((lock, remedy)) = self.worker.as_ref().and_then(lock_wait) {
            let text = format!("changes from {name} wait for {lock}");
            return Some(degraded_finding(FindingCode::ApplyBlocked, text, remedy));
        }
        let sender = match (&self.sender, &self.worker) {
            (SenderObservation::Unreachable(why), _) => return Some(self.unreachable_finding(why)),
            (SenderObservation::Refused(error), None) => return Some(self.failure_finding(error)),
            (SenderObservation::Answered(_), None) => {
                return self
                    .last_error
                    .as_ref()
                    .map(|error| self.failure_finding(error));
            }
            (SenderObservation::Answered(sender), Some(_)) => sender.as_ref(),
            (SenderObservation::Refused(_), Some(_)) => None,
        };
        if let Some((lock, remedy)) = sender.and_then(lock_wait) {
            let text = format!("{name} can't send its changes: there it waits for {lock}");
            return Some(degraded_finding(
                FindingCode::SenderBlocked,
                text,
                format!("on {name}: {remedy}"),
            ));
        }
        let worker = self.worker.as_ref()?;
        self.large_transaction_finding(worker)
            .or_else(|| self.slow_apply_finding(worker, sender?))
    }

    fn unreachable_finding(&self, why: &str) -> Finding {
        let (name, address) = (&self.provider, self.address);
        let text = format!(
            "the network doesn't let this node reach PostgreSQL on {name} ({address}): {why}"
        );
        let remedy = format!(
            "open TCP port {} of {name} in the firewall, and check the route to it",
            address.port()
        );
        degraded_finding(FindingCode::ProviderUnreachable, text, remedy)
    }

    fn failure_finding(&self, error: &str) -> Finding {
        let name = &self.provider;
        let text = format!("{name} sends no changes: {error}");
        let remedy = format!(
            "correct that on {name}, whose server log has the details; the agents then reconnect"
        );
        degraded_finding(FindingCode::SenderFailed, text, remedy)
    }

    fn large_transaction_finding(&self, worker: &StreamProcess) -> Option<Finding> {
        (worker.transaction_age >= LARGE_MIN).then(|| {
            let work = worker.statement.as_ref().map_or_else(
                || "smaller transactions keep the lag low".to_owned(),
                |statement| format!("it runs {statement}"),
            );
            let text = format!(
                "one transaction of {}{} has been applying for {} s, and all later ones wait; {work}",
                self.provider,
                on_table(worker),
                worker.transaction_age.as_secs()
            );
            degraded_finding(FindingCode::LargeTransaction, text, "pgaa-agent wait --for=converged".to_owned())
        })
    }

    fn slow_apply_finding(
        &self,
        worker: &StreamProcess,
        sender: &StreamProcess,
    ) -> Option<Finding> {
        let name = &self.provider;
        let (why, remedy) = match (worker.waits_for_network, sender.waits_for_network) {
            _ if self.lag < SLOW_MIN => return None,
            (true, true) => (
                "the network is the limit".to_owned(),
                format!("check the bandwidth from {name}, and packet loss"),
            ),
            (false, _) => (
                "this node applies them more slowly than they are written".to_owned(),
                format!("write less on {name}, or give this node faster processors or disks"),
            ),
            (true, false) if sender.backlog_bytes > 0 => (
                format!(
                    "it has {} of WAL to decode",
                    format_size(sender.backlog_bytes)
                ),
                "pgaa-agent wait --for=converged".to_owned(),
            ),
            (true, false) => return None,
        };
        let text = format!(
            "changes from {name} are {} s late: {why}",
            self.lag.as_secs()
        );
        Some(degraded_finding(FindingCode::EdgeSlow, text, remedy))
    }
}

/// The lock that a process waits for, in words, and the statement that releases it.
fn lock_wait(process: &StreamProcess) -> Option<(String, String)> {
    let (_, owner) = process
        .blocked
        .as_ref()
        .filter(|(time, _)| *time >= BLOCKED_MIN)?;
    let (owner, remedy) = match owner {
        LockOwner::Session { pid, role, state } => (
            format!("role {role} (process {pid}, {state})"),
            format!("SELECT pg_terminate_backend({pid})"),
        ),
        LockOwner::Prepared(name) => (
            "a prepared transaction".to_owned(),
            match name {
                Some(name) => format!("ROLLBACK PREPARED {name} -- or COMMIT PREPARED"),
                None => "SELECT * FROM pg_prepared_xacts -- then commit or roll back".to_owned(),
            },
        ),
    };
    Some((
        format!("a lock{} that {owner} holds", on_table(process)),
        remedy,
    ))
}

fn on_table(process: &StreamProcess) -> String {
    process
        .table
        .as_ref()
        .map_or_else(String::new, |table| format!(" on {table}"))
}

fn degraded_finding(code: FindingCode, text: String, command: String) -> Finding {
    Finding {
        severity: Health::Degraded,
        code: code.into(),
        text,
        command,
        subject: Subject::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edge(lag_s: u64, worker: StreamProcess, sender: StreamProcess) -> LateEdge {
        LateEdge {
            provider: "db2".to_owned(),
            address: "10.0.0.12:5432".parse().unwrap(),
            lag: Duration::from_secs(lag_s),
            worker: Some(worker),
            last_error: Some("an earlier error".to_owned()),
            sender: SenderObservation::Answered(Some(sender)),
        }
    }

    fn process(waits_for_network: bool, backlog_bytes: u64) -> StreamProcess {
        StreamProcess {
            waits_for_network,
            backlog_bytes,
            ..StreamProcess::default()
        }
    }

    #[test]
    fn late_edges_are_observed_in_turns() {
        let late: Vec<_> = (0..5).map(|n| NodeId(uuid::Uuid::from_u128(n))).collect();
        let mut senders = SenderObservations::default();
        for expected in [[0, 1], [2, 3], [4, 0], [1, 2]] {
            let round = senders.begin_round(&late);
            assert_eq!(round, expected.map(|n| late[n]));
            for provider in round {
                senders.note(provider, Some(SenderObservation::Answered(None)));
            }
        }
        assert_eq!(senders.begin_round(&late[..1]), [late[0]]);
        assert!(senders.get(late[0]).is_some() && senders.get(late[1]).is_none());
    }

    #[test]
    fn a_slow_edge_names_the_side_that_limits_it() {
        for (worker_waits, sender_waits, words) in [
            (true, true, "the network is the limit"),
            (false, true, "applies them more slowly"),
            (true, false, "of WAL to decode"),
        ] {
            let at = |lag_s| {
                edge(
                    lag_s,
                    process(worker_waits, 0),
                    process(sender_waits, 1 << 30),
                )
                .cause()
            };
            assert_eq!(at(9), None);
            assert!(at(10).unwrap().text.contains(words), "{:?}", at(10));
        }
        assert_eq!(edge(60, process(true, 0), process(false, 0)).cause(), None);
    }

    #[test]
    fn a_short_wait_for_a_lock_is_no_cause() {
        let waited = |ms| {
            let blocked = Some((Duration::from_millis(ms), LockOwner::Prepared(None)));
            edge(
                3,
                StreamProcess {
                    blocked,
                    ..process(false, 0)
                },
                process(false, 0),
            )
            .cause()
        };
        assert_eq!(waited(999), None);
        assert_eq!(waited(1000).unwrap().code, "apply_blocked");
    }

    #[test]
    fn the_last_error_counts_only_while_no_worker_runs() {
        let running = edge(3, process(true, 0), process(false, 0));
        assert_eq!(running.cause(), None);
        let ended = LateEdge {
            worker: None,
            ..running
        }
        .cause()
        .unwrap();
        assert_eq!(ended.text, "db2 sends no changes: an earlier error");
    }
}
