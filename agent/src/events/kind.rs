//! The kinds of events. Their names in snake case are public, and docs/reference.md is generated from this list.

use super::Severity;
use strum::{Display, EnumIter, EnumMessage};

/// What an event is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, EnumIter, EnumMessage)]
#[strum(serialize_all = "snake_case")]
pub enum EventKind {
    /// The agent started.
    Started,
    /// The node's state changed.
    StateChanged,
    /// This node is in the mesh.
    Ready,
    /// The agent performed an action, which the text names. A warning if it drops something.
    Acted,
    /// The agent's safety check rejected its own plan, and none of it was executed. This is a bug: please report it.
    PlanRefused,
    /// This node created the cluster.
    Founded,
    /// Forming the cluster failed for the given reason, and is retried.
    FoundingFailed,
    /// An operator ran `bootstrap --single-node`.
    SingleNode,
    /// An operator ran `bootstrap vote release`.
    VoteReleased,
    /// This node received its certificate.
    Enrolled,
    /// This node issued a certificate to a new node.
    EnrolledMember,
    /// Another node's join started or ended.
    Lease,
    /// The joining node disappeared, and the schema can change again.
    LeaseExpired,
    /// An attempt to join failed, and is retried.
    JoinFailed,
    /// The join found something that doesn't prevent it, such as another sort order.
    JoinRemark,
    /// A materialized view could not be refreshed on a node that joined. Refresh it there.
    ViewEmpty,
    /// This node is leaving the mesh.
    Leaving,
    /// This node has left the mesh.
    Left,
    /// A member was removed.
    NodeRemoved,
    /// This node has removed the dead one that it replaces.
    Replaced,
    /// A dead node was removed: up to where its commits have arrived. What it committed later is lost.
    LastReceived,
    /// This machine is a clone of a member, and must be started over.
    Copied,
    /// This node rejected a clone.
    CopyRefused,
    /// This node is a clone or was rolled back, and waits for an operator.
    Quarantined,
    /// An operator ran `node reinit`: this node's data is replaced.
    Reinitialising,
    /// This node lacks changes.
    Resyncing,
    /// This node's data was exported before it is copied again.
    Exported,
    /// A slot was dropped because the disk was nearly full.
    SlotDropped,
    /// This node has a new address.
    AddressChanged,
    /// All members are upgraded: run each schema change on one node from now on.
    UpgradeFinished,
    /// This node is now the home of the mesh.
    HomeTaken,
    /// Applications move to other nodes, because this one leaves or PostgreSQL stops.
    Draining,
    /// `node restart` restarted PostgreSQL.
    PostgresRestarted,
    /// `node restart` asked systemd to restart PostgreSQL.
    PostgresRestartAsked,
    /// Transactions outlasted `network.drain_s`, and were terminated.
    TransactionsCut,
    /// Commits return with fewer copies than configured.
    CopiesMissing,
    /// Commits have the configured number of copies again.
    CopiesRestored,
    /// A transaction of another node can't be applied: see the status code of the same name.
    ApplyStuck,
    /// Rows of a transaction can't be written here. They are compared on all nodes, and its other rows are applied.
    /// Critical if an operator skipped it.
    TransactionSkipped,
    /// A `TRUNCATE` of another node has failed here, so its rows were deleted one by one.
    TablesEmptied,
    /// A comparison found rows that differ. Run `pgaa-agent verify --repair`.
    RowsDiffer,
    /// Rows were repaired, and recorded in `pgaa.repairs`.
    RowsRepaired,
    /// Two rows collided on a unique index or exclusion constraint, and the older one lost: `pgaa-agent conflict show`.
    UniqueSettled,
    /// Rows refer to a row that another node has deleted.
    Orphans,
    /// An operator restored, merged or accepted an incident.
    IncidentDecided,
    /// A conflict was resolved by `apply_remote` or by an operator.
    ConflictDecided,
    /// The later commit won a conflict that `apply_remote` or an operator was to resolve, because the older row was too
    /// large.
    ConflictLeft,
    /// Conflicts were resolved while two clocks differed too much.
    ConflictsDistrusted,
    /// PostgreSQL ran without this version of the server module, so conflicts were not recorded. All tables are compared.
    ConflictLogGap,
    /// This node's recent deletes can't be read, so whole tables are compared.
    DeletesUnknown,
    /// Not every changed row was known, so whole tables are compared.
    RowsNotNamed,
    /// Rows were compared without a member that was removed.
    ComparedWithout,
    /// Tables without a primary key have rows from before an upgrade, which other nodes may lack.
    RowsNotSent,
    /// The schema lease expired because too few members answered. Transactions that were changing the schema were
    /// terminated: retry them.
    SchemaLeaseLost,
    /// An operator ran `schema allow-without`.
    SchemaWithout,
    /// A transaction blocked another node's schema change for longer than `postgres.schema_wait_s`, and was terminated.
    TransactionEnded,
    /// Rows that were written during another node's schema change didn't pass it unchanged. This node's
    /// `pgaa.repairs` has them as they were.
    RowsSetAside,
    /// Another node's statement fails here: see the status code of the same name.
    StatementFailed,
    /// Another node's refresh fails here: see the status code of the same name.
    RefreshFailed,
    /// `CREATE UNIQUE INDEX CONCURRENTLY` failed on this node. The agent dropped the invalid index, because it
    /// could refuse other nodes' rows. Correct the rows and create the index again.
    IndexDropped,
    /// Triggers or indexes of pgaa were dropped or disabled, and the agent restored them.
    ObjectsRestored,
    /// The nodes' structures differ. `pgaa-agent verify` shows how.
    StructureDiffers,
    /// This node has used most of its range of a sequence, and took a spare one.
    SequenceRange,
    /// An operator ran `sequences fix`.
    SequencesFixed,
    /// Two nodes' clocks differ too much, so an older write can win a conflict: check NTP.
    ClocksApart,
    /// The two clocks agree again.
    ClocksAgree,
    /// This machine's clock jumped. Commit times around the jump don't give the order of the commits.
    ClockStepped,
    /// The machine was suspended.
    MachineSuspended,
    /// The machine or the agent stalled.
    Stalled,
    /// A join token was created.
    TokenCreated,
    /// A join token was revoked.
    TokenRevoked,
    /// This node's certificate was renewed.
    CertificateRenewed,
    /// This node received the CA's key, and can enrol others.
    Authority,
    /// This node gave the CA's key to a member.
    AuthorityGiven,
    /// This node switched to the cluster's new keys. A warning unless the rotation was routine.
    KeysChanged,
    /// This node gave the new keys to a member.
    KeysGiven,
    /// This node applied a new version of the mesh's settings. The text has the difference.
    ConfigChanged,
    /// This node read its configuration files again.
    ConfigReloaded,
    /// This node can't apply a change of its settings.
    ConfigRefused,
    /// PostgreSQL did not start, and the agent returned to its last working configuration.
    StartFailed,
    /// An operator let this node admit applications without the server module.
    ModuleWaived,
    /// This node's ownership of the backups changed.
    BackupOwner,
    /// An operator moved the ownership of the backups.
    BackupMove,
    /// This node started or stopped archiving its WAL.
    Archiving,
    /// A backup finished.
    BackupTaken,
    /// A backup failed, and is retried.
    BackupFailed,
    /// The repository accepts no WAL.
    ArchiveFailing,
    /// The verification of a backup passed.
    BackupVerified,
    /// The verification of a backup failed.
    BackupUnproven,
    /// Unarchived WAL was discarded.
    WalDiscarded,
    /// The repository accepts WAL again, and a full backup follows.
    RepositoryBack,
    /// This new machine restored the backup that `restore.target_time` names.
    MeshRestored,
    /// That restore failed, and is retried. No mesh forms meanwhile.
    RestoreFailed,
}

impl EventKind {
    /// The usual severity.
    #[must_use]
    pub fn severity(self) -> Severity {
        match self {
            Self::PlanRefused
            | Self::Copied
            | Self::Quarantined
            | Self::SlotDropped
            | Self::ApplyStuck
            | Self::RowsDiffer
            | Self::ClocksApart
            | Self::BackupUnproven
            | Self::RestoreFailed
            | Self::WalDiscarded => Severity::Critical,
            Self::FoundingFailed
            | Self::SingleNode
            | Self::VoteReleased
            | Self::LeaseExpired
            | Self::JoinFailed
            | Self::JoinRemark
            | Self::ViewEmpty
            | Self::Leaving
            | Self::Left
            | Self::NodeRemoved
            | Self::Replaced
            | Self::LastReceived
            | Self::CopyRefused
            | Self::Reinitialising
            | Self::Resyncing
            | Self::Exported
            | Self::PostgresRestarted
            | Self::PostgresRestartAsked
            | Self::TransactionsCut
            | Self::CopiesMissing
            | Self::TransactionSkipped
            | Self::RowsRepaired
            | Self::UniqueSettled
            | Self::Orphans
            | Self::ConflictLeft
            | Self::ConflictsDistrusted
            | Self::ConflictLogGap
            | Self::DeletesUnknown
            | Self::RowsNotNamed
            | Self::RowsNotSent
            | Self::SchemaLeaseLost
            | Self::SchemaWithout
            | Self::TransactionEnded
            | Self::RowsSetAside
            | Self::StatementFailed
            | Self::RefreshFailed
            | Self::IndexDropped
            | Self::ObjectsRestored
            | Self::StructureDiffers
            | Self::ClockStepped
            | Self::MachineSuspended
            | Self::Stalled
            | Self::TokenRevoked
            | Self::ConfigRefused
            | Self::StartFailed
            | Self::ModuleWaived
            | Self::BackupFailed
            | Self::ArchiveFailing => Severity::Warning,
            Self::Started
            | Self::StateChanged
            | Self::Ready
            | Self::Acted
            | Self::Founded
            | Self::Enrolled
            | Self::EnrolledMember
            | Self::Lease
            | Self::AddressChanged
            | Self::UpgradeFinished
            | Self::HomeTaken
            | Self::Draining
            | Self::CopiesRestored
            | Self::TablesEmptied
            | Self::IncidentDecided
            | Self::ConflictDecided
            | Self::ComparedWithout
            | Self::SequenceRange
            | Self::SequencesFixed
            | Self::ClocksAgree
            | Self::TokenCreated
            | Self::CertificateRenewed
            | Self::Authority
            | Self::AuthorityGiven
            | Self::KeysChanged
            | Self::KeysGiven
            | Self::ConfigChanged
            | Self::ConfigReloaded
            | Self::BackupOwner
            | Self::BackupMove
            | Self::Archiving
            | Self::BackupTaken
            | Self::BackupVerified
            | Self::MeshRestored
            | Self::RepositoryBack => Severity::Info,
        }
    }
}
