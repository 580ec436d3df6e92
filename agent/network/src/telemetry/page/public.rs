//! Selects the texts that the page may show. Texts that can quote keys, values, SQL or errors of other programs are
//! replaced by a fixed one.

use pgaa_base::events::{Event, EventKind};
use pgaa_core::finding::{Finding, FindingCode};
use strum::{EnumMessage, IntoEnumIterator};

const STATUS: &str = "pgaa-agent status";

/// The text of a finding and its command.
pub(super) fn finding_text(finding: &Finding) -> (String, &str) {
    let code = finding.code.known();
    let text = match code.map_or(
        Some("this version doesn't know the problem"),
        generic_summary,
    ) {
        Some(summary) => format!("{summary}; {STATUS} has the details"),
        None => finding.text.clone(),
    };
    // The commands of these findings can contain definitions of the users' objects, or the name of a prepared transaction.
    let is_private = matches!(
        code,
        None | Some(
            FindingCode::JoinProblem
                | FindingCode::MemberProblem
                | FindingCode::TransactionRetainsWal
        )
    );
    (text, if is_private { STATUS } else { &finding.command })
}

/// `None` if the finding's own text has only names and numbers.
fn generic_summary(code: FindingCode) -> Option<&'static str> {
    use FindingCode as Code;
    Some(match code {
        Code::ActionFailed => "an action of the agent has failed",
        Code::ApplyStuck => "a transaction of another node can't be applied",
        Code::ArchiveFailing => "the backup repository accepts no WAL",
        Code::BackupFailed => "a backup has failed",
        Code::BackupOtherMesh => "the repository has the backups of another mesh",
        Code::RestoreFailed => "the backup can't be restored, so no mesh forms",
        Code::BackupProblem => "the owner of the backups has a problem",
        Code::BackupUnable => "this node can't keep the backups",
        Code::BackupUnproven => "the verification of a backup has failed",
        Code::EdgeWaiting => "changes wait for those of another node",
        Code::ConflictUndecided => "an edge has stopped until you decide a conflict",
        Code::HbaError => "PostgreSQL can't read a line of its access rules or settings",
        Code::StatementFailed => "a statement of another node fails here",
        Code::IndexProgress => "an index of another node is being created",
        Code::JobFailing => "a periodic job of the agent keeps failing",
        Code::JoinProblem => "this node can't join",
        Code::MemberProblem => "another member has a problem",
        Code::RefreshFailed => "a materialized view can't be refreshed",
        Code::RoleMissing => "a role that should have a home doesn't exist",
        Code::RolePending => "a change of a role can't be applied",
        Code::RowNotRepaired => "a row differs and can't be repaired",
        Code::RowsUnchecked => "rows wait to be compared",
        Code::SchemaDiffers => "the nodes have different definitions",
        Code::SchemaLease => "one node has been changing the schema for long",
        Code::SchemaQueued => "a schema change waits for the lease",
        Code::SchemaWaits => "a schema change of another node waits for a lock or an index",
        Code::SenderFailed => "another node's server refuses or ends the stream of its changes",
        Code::ConfigRefused => "this node can't apply a setting",
        Code::RestartUnsafe => "a restart of PostgreSQL would fail, or break replication",
        Code::StartFailed => "PostgreSQL did not start with changed parameters",
        Code::TokenRefused => "the members refuse this node's join token",
        Code::SettingDrift => "a setting differs from what the mesh needs",
        Code::SubscriberStuck => "another member can't apply a transaction",
        Code::ObservationBlocked => "the agent can't read its server's state",
        Code::TooFewNodes => "the mesh has fewer nodes than are wanted",
        Code::BalancerOutdated => "a load balancer doesn't know this node",
        Code::MachineUnconfirmed => "this machine may be a clone, and takes no backups",
        Code::DataUnusable => "the data directory is not mounted, or is another machine's",
        Code::SystemDiskFull => "a disk that the node writes to is full",
        Code::UserDataOutdated => "new machines can't use the user-data",
        Code::TokenLongLived => "a join token stays valid for days",
        Code::TransactionRetainsWal => "an open transaction retains WAL",
        Code::ConsumerBehind => "a consumer is behind",
        Code::ConsumerStale => "a consumer can't continue on a node",
        Code::SubscriptionStopped => "a subscription stands still",
        Code::UntrustedCode => "other nodes run code of ordinary roles as superuser",
        Code::ApplyBlocked
        | Code::BackupLost
        | Code::BackupNoOwner
        | Code::BackupOwnerGone
        | Code::ChangesUnsent
        | Code::MergeViolation
        | Code::CounterUnproven
        | Code::RowsMissing
        | Code::Clock
        | Code::ClockApart
        | Code::ClockOdd
        | Code::ClockSource
        | Code::ConflictLogOff
        | Code::CommitsUnsent
        | Code::ConnectionsRefused
        | Code::GossipBlocked
        | Code::LayoutUnconfirmed
        | Code::LoginsRejected
        | Code::CopiesMissing
        | Code::DiskFull
        | Code::MemberLeftBehind
        | Code::NodeSick
        | Code::PagesDamaged
        | Code::DeadlineExpired
        | Code::CertificateExpires
        | Code::SpoolFilling
        | Code::EdgeDown
        | Code::EdgeMissing
        | Code::EdgeRelayed
        | Code::EdgeSlow
        | Code::ExportExpiring
        | Code::Exported
        | Code::InsertsOnly
        | Code::LargeTransaction
        | Code::LateCommits
        | Code::ModuleMissing
        | Code::NeedsResync
        | Code::NoHome
        | Code::NotReady
        | Code::NotificationsQueued
        | Code::ClusterSplit
        | Code::PartitionedBySequence
        | Code::PeerUnreachable
        | Code::PlainSequence
        | Code::ProviderUnreachable
        | Code::ReceiverMissing
        | Code::SpoolFull
        | Code::ReplicaTrigger
        | Code::RestartPending
        | Code::RolledBack
        | Code::RowsDiffer
        | Code::RowsOrphaned
        | Code::RowsRemoved
        | Code::RowsSetAside
        | Code::RowsRestored
        | Code::RowsSplit
        | Code::LocksSkipped
        | Code::WritesLost
        | Code::SchemaRefused
        | Code::SenderBlocked
        | Code::SequenceEnds
        | Code::WraparoundNear
        | Code::SlotAlarm
        | Code::SlotRecreated
        | Code::SlotRetains
        | Code::Standby
        | Code::TableDiverged
        | Code::TableMismatch
        | Code::UpdatesUndone
        | Code::UpgradePending
        | Code::WalDiscarded
        | Code::WalDiskUnknown
        | Code::WriteModeDiffers
        | Code::WritesDelayed => return None,
    })
}

/// Events whose texts have only names and numbers.
const PUBLIC_EVENTS: [EventKind; 20] = [
    EventKind::Started,
    EventKind::StateChanged,
    EventKind::Ready,
    EventKind::Founded,
    EventKind::Enrolled,
    EventKind::EnrolledMember,
    EventKind::Leaving,
    EventKind::Left,
    EventKind::NodeRemoved,
    EventKind::Replaced,
    EventKind::AddressChanged,
    EventKind::HomeTaken,
    EventKind::CopiesMissing,
    EventKind::CopiesRestored,
    EventKind::RowsRepaired,
    EventKind::ClocksApart,
    EventKind::ClocksAgree,
    EventKind::ClockStepped,
    EventKind::BackupOwner,
    EventKind::BackupTaken,
];

/// The text of an event, or the description of its kind.
pub(super) fn event_text(event: &Event) -> String {
    match EventKind::iter().find(|kind| kind.to_string() == event.kind) {
        Some(kind) if PUBLIC_EVENTS.contains(&kind) => event.text.clone(),
        Some(EventKind::Acted) | None => "pgaa-agent events has the details".to_owned(),
        Some(kind) => kind
            .get_documentation()
            .unwrap_or_default()
            .replace('`', ""),
    }
}
