//! The actions that a plan can contain. An action starts something, and the next observation shows whether it has
//! worked.

use crate::ids::{NodeId, Ordinal};
use crate::observed::Route;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// One step on the local node. Nothing here reaches into another node's database: every node
/// makes its own subscriptions and its own slots.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Create what is missing of role, database, extension and schema, and correct who may use the
    /// schemas.
    Prepare,
    /// Write the settings again, and reload.
    WriteSettings,
    /// Restart PostgreSQL. Only before the node ever took writes.
    RestartPostgres {
        /// The settings that wait for it.
        settings: Vec<String>,
    },
    /// Let exactly these members' servers log in.
    AdmitMembers {
        /// The members.
        members: BTreeSet<NodeId>,
    },
    /// Drop a subscription whose provider is gone for good.
    DropSubscription {
        /// The subscription's name.
        subscription: String,
        /// The provider's name, when the last of what it wrote may have reached some members only:
        /// then this node has all tables compared.
        compare: Option<String>,
    },
    /// Drop a slot whose subscriber is gone for good.
    DropSlot {
        /// The slot's name.
        slot: String,
        /// The subscriber's name, for messages.
        subscriber: NodeId,
    },
    /// Drop a member's slot, and end its sender, because the disk is about to fill. The member
    /// lacks changes from then on.
    GiveUpSlot {
        /// The slot's name.
        slot: String,
        /// The slot's subscriber.
        subscriber: NodeId,
        /// The retained WAL and the disk's usage, for messages.
        reason: String,
    },
    /// Drop this node's copy of a consumer's slot, because it retains too much WAL.
    DiscardConsumerWal {
        /// The slot's name.
        slot: String,
        /// The retained WAL, for messages.
        reason: String,
    },
    /// Terminate a session, because the WAL that its transaction retains is about to fill the disk.
    EndTransaction {
        /// The transaction's ID.
        xid: u32,
        /// The transaction and its WAL, for messages.
        reason: String,
    },
    /// Write a checkpoint, so that WAL nobody holds back goes.
    Checkpoint,
    /// Create the local pglogical node, or correct the address it announces.
    EnsureLocalNode,
    /// Create the slot from which `subscriber` will read. Only while this node takes no writes.
    CreateSlot {
        /// The subscriber.
        subscriber: NodeId,
        /// The subscription's name, from which pglogical derives the slot's.
        subscription: String,
    },
    /// Create the slot for a node that has joined while this one was down. A relay brings it what precedes the slot.
    CreateLateSlot {
        /// The subscriber.
        subscriber: NodeId,
        /// The subscription's name.
        subscription: String,
    },
    /// Store that the edges with a member that was down during this node's join are ordinary ones now.
    NoteLinked {
        /// The member concerned.
        member: NodeId,
    },
    /// Create a subscription, disabled, that starts where its slot starts.
    CreateSubscription {
        /// The provider.
        provider: NodeId,
        /// The subscription's name.
        subscription: String,
    },
    /// Point a subscription at the provider's new address.
    RedirectSubscription {
        /// The provider.
        provider: NodeId,
        /// The subscription's name.
        subscription: String,
    },
    /// Enable a subscription.
    EnableSubscription {
        /// The provider.
        provider: NodeId,
        /// The subscription's name.
        subscription: String,
    },
    /// Disable a subscription: what would come through it can't be trusted.
    DisableSubscription {
        /// The subscription's name.
        subscription: String,
        /// Why, for people.
        reason: String,
    },
    /// Set this node apart, durably, until an operator decides.
    Quarantine {
        /// Why, for people.
        reason: String,
    },
    /// Store which providers are relayed or refused.
    SetRoutes {
        /// The relayed routes, by subscription.
        routes: BTreeMap<String, Route>,
        /// A description for the operator.
        summary: String,
    },
    /// Make a subscription reconnect now, not after pglogical's back-off.
    KickSubscription {
        /// The provider.
        provider: NodeId,
        /// The subscription's name.
        subscription: String,
        /// Why, for people.
        reason: &'static str,
    },
    /// Reconnect a receiver without interrupting its worker, which has a spool to apply.
    ReconnectReceiver {
        /// The provider.
        provider: NodeId,
        /// The subscription's name.
        subscription: String,
        /// Why, for people.
        reason: &'static str,
    },
    /// End the sender that still serves a connection its subscriber has lost.
    EndStaleSender {
        /// The subscriber that came back.
        subscriber: NodeId,
        /// The slot.
        slot: String,
    },
    /// Put a table into the replication set.
    AddTable {
        /// "schema.table"
        table: String,
        /// Send the rows that were written before through the stream as well. Needed when other
        /// members read from here already.
        send_existing: bool,
    },
    /// Become ready, durably.
    DeclareReady,
    /// Let applications write.
    OpenGate,
    /// Keep applications out, and end the sessions they have.
    CloseGate,
    /// Start the protocol by which a node joins members that serve writes.
    StartJoin,
    /// Resynchronise this node: a member no longer has the changes that it needs next.
    StartResync,
    /// Every edge is alive both ways: have the members promise to keep their slots.
    CommitJoin,
    /// Tell every member that this node is gone for good.
    AnnounceLeaving {
        /// It goes by force before all rows were compared that it alone knows to be open, or before
        /// all members have what it wrote.
        unsettled: bool,
    },
    /// Remove our own edges and declare this node gone.
    FinishLeaving,
    /// Take this ordinal, durably.
    TakeOrdinal {
        /// The ordinal the decree gives.
        ordinal: Ordinal,
    },
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Prepare => write!(f, "prepare role, database and extension"),
            Action::WriteSettings => write!(f, "write the settings"),
            Action::RestartPostgres { settings } => {
                write!(f, "restart PostgreSQL for {}", settings.join(", "))
            }
            Action::AdmitMembers { members } => write!(f, "admit {} members", members.len()),
            Action::DropSubscription { subscription, .. } => {
                write!(f, "drop subscription {subscription}")
            }
            Action::DropSlot { slot, .. } => write!(f, "drop slot {slot}"),
            Action::GiveUpSlot { slot, reason, .. } => {
                write!(f, "drop slot {slot}: {reason}")
            }
            Action::DiscardConsumerWal { slot, reason } => {
                write!(f, "discard the WAL of the consumer's slot {slot}: {reason}")
            }
            Action::EndTransaction { reason, .. } => write!(f, "end {reason}"),
            Action::Checkpoint => write!(f, "write a checkpoint"),
            Action::EnsureLocalNode => write!(f, "create or correct the pglogical node"),
            Action::NoteLinked { member } => write!(f, "follow {} directly", member.short()),
            Action::CreateSlot { subscriber, .. } | Action::CreateLateSlot { subscriber, .. } => {
                write!(f, "create the slot for {}", subscriber.short())
            }
            Action::CreateSubscription { provider, .. } => {
                write!(f, "subscribe to {}", provider.short())
            }
            Action::RedirectSubscription { provider, .. } => {
                write!(f, "follow {} to its new address", provider.short())
            }
            Action::EnableSubscription { provider, .. } => {
                write!(f, "enable the subscription to {}", provider.short())
            }
            Action::DisableSubscription {
                subscription,
                reason,
            } => write!(f, "disable subscription {subscription}: {reason}"),
            Action::Quarantine { reason } => write!(f, "quarantine this node: {reason}"),
            Action::SetRoutes { summary, .. } => f.write_str(summary),
            Action::KickSubscription {
                provider, reason, ..
            }
            | Action::ReconnectReceiver {
                provider, reason, ..
            } => {
                write!(f, "reconnect to {} ({reason})", provider.short())
            }
            Action::EndStaleSender { subscriber, .. } => {
                write!(f, "end the stale sender for {}", subscriber.short())
            }
            Action::AddTable { table, .. } => write!(f, "replicate table {table}"),
            Action::DeclareReady => write!(f, "become ready"),
            Action::OpenGate => write!(f, "allow client connections"),
            Action::CloseGate => write!(f, "block client connections"),
            Action::StartJoin => write!(f, "start joining"),
            Action::StartResync => write!(f, "start the resynchronisation of this node"),
            Action::CommitJoin => write!(f, "have the members keep the slots for this node"),
            Action::AnnounceLeaving { .. } => write!(f, "tell the others that this node has left"),
            Action::FinishLeaving => write!(f, "drop this node's edges and leave the mesh"),
            Action::TakeOrdinal { ordinal } => write!(f, "take ordinal {ordinal}"),
        }
    }
}

impl Action {
    /// Can this action lose data when it is wrong?
    #[must_use]
    pub fn is_destructive(&self) -> bool {
        match self {
            Action::DropSubscription { .. }
            | Action::DropSlot { .. }
            | Action::GiveUpSlot { .. }
            | Action::DiscardConsumerWal { .. }
            | Action::EndTransaction { .. }
            | Action::AnnounceLeaving { .. }
            | Action::FinishLeaving => true,
            Action::Prepare
            | Action::WriteSettings
            | Action::RestartPostgres { .. }
            | Action::AdmitMembers { .. }
            | Action::Checkpoint
            | Action::EnsureLocalNode
            | Action::CreateSlot { .. }
            | Action::CreateLateSlot { .. }
            | Action::NoteLinked { .. }
            | Action::CreateSubscription { .. }
            | Action::RedirectSubscription { .. }
            | Action::EnableSubscription { .. }
            | Action::DisableSubscription { .. }
            | Action::Quarantine { .. }
            | Action::SetRoutes { .. }
            | Action::KickSubscription { .. }
            | Action::ReconnectReceiver { .. }
            | Action::EndStaleSender { .. }
            | Action::AddTable { .. }
            | Action::DeclareReady
            | Action::OpenGate
            | Action::CloseGate
            | Action::StartJoin
            | Action::StartResync
            | Action::CommitJoin
            | Action::TakeOrdinal { .. } => false,
        }
    }
}
