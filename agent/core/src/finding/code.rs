//! The codes of what `status` reports. Their names in snake case are public.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Deref;
use strum::{Display, EnumIter, EnumString};

/// The subject of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, EnumIter, EnumString)]
#[strum(serialize_all = "snake_case")]
#[expect(
    missing_docs,
    reason = "a test requires each in docs/troubleshooting.md"
)]
pub enum FindingCode {
    ActionFailed,
    ApplyBlocked,
    ApplyStuck,
    ArchiveFailing,
    BackupFailed,
    BackupLost,
    BackupNoOwner,
    BackupOtherMesh,
    BackupOwnerGone,
    BackupProblem,
    BackupUnable,
    BackupUnproven,
    BalancerOutdated,
    ChangesUnsent,
    Clock,
    ClockApart,
    ClockOdd,
    ClockSource,
    ClusterSplit,
    CommitsUnsent,
    ConfigRefused,
    ConflictLogOff,
    ConflictUndecided,
    ConnectionsRefused,
    ConsumerBehind,
    ConsumerStale,
    CopiesMissing,
    CounterUnproven,
    DataUnusable,
    DiskFull,
    EdgeDown,
    EdgeMissing,
    EdgeRelayed,
    EdgeSlow,
    EdgeWaiting,
    ExportExpiring,
    Exported,
    GossipBlocked,
    HbaError,
    IndexProgress,
    InsertsOnly,
    JobFailing,
    JoinProblem,
    LargeTransaction,
    LateCommits,
    LayoutUnconfirmed,
    LoginsRejected,
    MemberLeftBehind,
    MachineUnconfirmed,
    MemberProblem,
    LocksSkipped,
    MergeViolation,
    ModuleMissing,
    NeedsResync,
    NoHome,
    NodeSick,
    NotReady,
    NotificationsQueued,
    ObservationBlocked,
    PagesDamaged,
    CertificateExpires,
    WraparoundNear,
    WritesLost,
    DeadlineExpired,
    SpoolFilling,
    PartitionedBySequence,
    PeerUnreachable,
    PlainSequence,
    ProviderUnreachable,
    ReceiverMissing,
    RefreshFailed,
    ReplicaTrigger,
    RestartPending,
    RestartUnsafe,
    RestoreFailed,
    RoleMissing,
    RolePending,
    RolledBack,
    RowNotRepaired,
    RowsDiffer,
    RowsMissing,
    RowsOrphaned,
    RowsRemoved,
    RowsSetAside,
    RowsRestored,
    RowsSplit,
    RowsUnchecked,
    SchemaDiffers,
    SchemaLease,
    SchemaQueued,
    SchemaRefused,
    SchemaWaits,
    SenderBlocked,
    SenderFailed,
    SequenceEnds,
    SettingDrift,
    SlotAlarm,
    SlotRecreated,
    SlotRetains,
    SpoolFull,
    Standby,
    StartFailed,
    StatementFailed,
    SubscriberStuck,
    SubscriptionStopped,
    SystemDiskFull,
    TableDiverged,
    TableMismatch,
    TokenLongLived,
    TokenRefused,
    TooFewNodes,
    TransactionRetainsWal,
    UntrustedCode,
    UpdatesUndone,
    UpgradePending,
    UserDataOutdated,
    WalDiscarded,
    WalDiskUnknown,
    WriteModeDiffers,
    WritesDelayed,
}

/// A code in a report. Text, because the report may come from another version of the agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReportedCode(String);

impl From<FindingCode> for ReportedCode {
    fn from(code: FindingCode) -> Self {
        Self(code.to_string())
    }
}

impl ReportedCode {
    /// A code that another agent has sent.
    #[must_use]
    pub fn new(name: String) -> ReportedCode {
        ReportedCode(name)
    }

    /// `None` if this version doesn't know it.
    #[must_use]
    pub fn known(&self) -> Option<FindingCode> {
        self.0.parse().ok()
    }

    /// The code's name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Deref for ReportedCode {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl PartialEq<&str> for ReportedCode {
    fn eq(&self, name: &&str) -> bool {
        self.0 == *name
    }
}

impl fmt::Display for ReportedCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
