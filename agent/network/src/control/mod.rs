//! The two Unix sockets between an agent and its command line.
//!
//! `agent.sock` can do everything and is for root and the agent's own user; `read.sock` only
//! tells, and is for the group `pgaa`. This module carries requests; what they do is up to the
//! [`ControlHost`].

pub mod client;
mod config;
mod incident;
mod listener;
mod server;

pub use config::{ConfigAct, MemberConfig};
pub use incident::{Decision, IncidentAct, IncidentGroup};
pub use listener::SocketError;
pub use server::serve_sockets;

use pgaa_base::events::Events;
use pgaa_core::backup::BackupKind;
use pgaa_core::conflicts::report::{self as conflicts, ConflictQuery};
use pgaa_core::ids::NodeId;
use pgaa_core::status::StatusReport;
use pgaa_core::verify::{ComparisonRequest, ComparisonUpdate};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use zeroize::Zeroizing;

/// The group whose members may read the status.
pub const READERS_GROUP: &str = "pgaa";

/// The agent behind the control sockets.
#[tonic::async_trait]
pub trait ControlHost: Send + Sync + 'static {
    /// The newest report, and each one after it.
    fn status(&self) -> watch::Receiver<Arc<StatusReport>>;

    /// Waits until the newest report comes from an observation that began after this call, or until a timeout.
    async fn refresh_status(&self) {}

    /// The journal of events.
    fn events(&self) -> &Events;

    /// Does what an operator asks for, or says why not and what to do instead.
    async fn act(&self, act: Act) -> ActOutcome;

    /// Compares tables on all nodes. Ends when nobody reads the news any more.
    fn verify(
        &self,
        request: ComparisonRequest,
    ) -> anyhow::Result<mpsc::Receiver<ComparisonUpdate>>;

    /// This node's conflicts, or why they can't be read.
    async fn conflicts(&self, query: ConflictQuery) -> anyhow::Result<conflicts::ConflictReport>;
}

/// A CA with its key, in PEM. Its `Debug` shows nothing.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct CaText(pub Zeroizing<String>);

impl From<String> for CaText {
    fn from(text: String) -> CaText {
        CaText(text.into())
    }
}

impl From<CaText> for String {
    fn from(ca: CaText) -> String {
        ca.0.to_string()
    }
}

impl fmt::Debug for CaText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CaText")
    }
}

/// An operator's command. Unknown options are refused, because ignoring one would change what the command does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Act {
    /// Mint a join token.
    TokenCreate {
        /// How long it shall be valid; the agent's default when `None`.
        ttl: Option<Duration>,
        /// The number of machines that the token admits; `None` for any number.
        machines: Option<u32>,
    },
    /// List the tokens, without their secrets.
    TokenList,
    /// End a token before its time.
    TokenRevoke {
        /// The token's id.
        id: String,
    },
    /// List the sequences that feed keys.
    SequencesList,
    /// Give each node its own values of sequences.
    SequencesFix {
        /// The sequences to change; if empty, all that need it.
        sequences: Vec<String>,
        /// Only tell what would be done.
        dry_run: bool,
    },
    /// Tell the newest schema changes of all nodes.
    SchemaLog {
        /// The maximum number of entries.
        limit: u32,
    },
    /// Tell what the schema has that can't be replicated well.
    SchemaCheck,
    /// Run the checklist.
    Doctor,
    /// Remove the copies of rows that wait for no decision.
    Purge {
        /// Younger ones stay.
        older_than: Duration,
        /// Only tell what would be removed.
        dry_run: bool,
    },
    /// Let this node change the schema without a member that is down.
    SchemaAllowWithout {
        /// The node's name or UUID.
        node: String,
    },
    /// Drain, and leave the mesh.
    Leave {
        /// Whether to ignore unreachable nodes.
        force: bool,
    },
    /// Remove a dead node from the mesh for ever.
    Forget {
        /// The node's name or UUID.
        node: String,
        /// Although most of the roster is out of reach.
        force: bool,
        /// The node's secrets may have leaked, so the others get new keys.
        compromised: bool,
    },
    /// Give the cluster new keys.
    RotateKeys {
        /// Although most members are out of reach.
        force: bool,
        /// Can nobody else know the old ones? Then sessions and join tokens stay.
        routine: bool,
        /// The CA that an organisation has made; otherwise the agents make one.
        ca: Option<CaText>,
    },
    /// Change settings, or restart servers for them.
    Config(ConfigAct),
    /// Refuse if any member has rows left to compare.
    CheckRepairs,
    /// Restart PostgreSQL.
    RestartPostgres,
    /// Move applications to other nodes, because PostgreSQL stops.
    Drain,
    /// Make another node the home.
    HomeMove {
        /// The node's name or UUID.
        node: String,
        /// Move only this site's home. The node may be empty then.
        site: Option<String>,
        /// Take the homes that wait for commits of a lost node.
        force: bool,
    },
    /// Found the cluster without the nodes that are missing.
    FoundOnlyMe {
        /// The candidate that the operator expects to hold this node's promise.
        promise_holder: Option<NodeId>,
    },
    /// Show to whom this node has promised itself.
    PromiseShow,
    /// Show or decide incidents.
    Incident(IncidentAct),
    /// Decide a conflict that waits for a person.
    DecideConflict {
        /// The number, as status shows it.
        conflict: i64,
        /// Is the row that came the right one, and not the one that was here?
        apply_remote: bool,
    },
    /// Go past a transaction that can't be applied here.
    SkipTransaction {
        /// The provider's name or UUID.
        node: String,
        /// The LSN of its commit, or its number.
        transaction: String,
    },
    /// Take back a promise to a candidate that is destroyed for ever.
    PromiseRelease {
        /// The candidate.
        candidate: NodeId,
    },
    /// Tell who owns the backups, or have another node own them.
    BackupOwner {
        /// The node's name or UUID.
        move_to: Option<String>,
    },
    /// List what the repository of the backups holds.
    BackupList,
    /// Take a backup now.
    BackupRun {
        /// The type of backup.
        kind: BackupKind,
    },
    /// Discard this quarantined node's data, and join again.
    Rejoin {
        /// The node's name, as a confirmation.
        node: String,
    },
}

/// How an act went.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActOutcome {
    /// Was it done?
    pub done: bool,
    /// The answer for people, with the next step when it was refused.
    pub text: String,
    /// The answer for programs; `null` if there is only the text.
    pub json: serde_json::Value,
}

impl ActOutcome {
    /// It was done.
    #[must_use]
    pub fn done(text: impl Into<String>) -> ActOutcome {
        ActOutcome {
            done: true,
            text: text.into(),
            json: serde_json::Value::Null,
        }
    }

    /// It was not, for this reason; the text ends in the next step.
    #[must_use]
    pub fn refused(text: impl Into<String>) -> ActOutcome {
        ActOutcome {
            done: false,
            text: text.into(),
            json: serde_json::Value::Null,
        }
    }

    /// Adds a document for programs.
    #[must_use]
    pub fn with_json(self, json: serde_json::Value) -> ActOutcome {
        ActOutcome { json, ..self }
    }
}

#[cfg(test)]
mod tests;
