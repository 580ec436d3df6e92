//! Runs the hand-over of the homes that no lease enforces, and reports all homes. `pgaa_core::failover::home` decides.

mod catch_up;
mod command;
mod keeper;
mod sessions;

pub use command::{answer_move, home_findings, move_to};
pub(super) use keeper::await_keeper;
pub use keeper::run;
pub(super) use sessions::{POLL_PERIOD, POOLED_AGE_MAX};

use super::sickness::health_of;
use crate::state::context::FailoverContext;
use pgaa_base::config::WriteMode;
use pgaa_core::cluster::record::{HomeAnnouncement, NodeRecord};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::failover::home::{HomeKey, HomePace, Standing};
use pgaa_core::failover::home_lease::Readiness;
use pgaa_core::failover::sickness::Sickness;
use pgaa_core::finding::FindingCode;
use pgaa_core::ids::NodeId;
use pgaa_core::plan::{Inputs, clock, state_of};
use pgaa_core::status::{EnforcedFor, HomeReport, SiteRoles};

/// Passes the main loop's observation to the keeper. Returns this node's announcement for the other members, and its report of
/// the homes for `status`.
pub fn describe_homes(
    node: &FailoverContext,
    inputs: &Inputs<'_>,
) -> (HomeAnnouncement, HomeReport) {
    let Some(roster) = inputs.roster else {
        return Default::default();
    };
    let (homes, standing) = (&node.failover.homes, observe_standing(node, inputs));
    if std::mem::replace(&mut *homes.observed.lock(), standing) != standing {
        homes.woken.notify_one();
    }
    let own = roster.records.get(&inputs.me);
    let mut announcement = own.map(|record| record.home).unwrap_or_default();
    announcement.able = standing == Standing::Able && node.failover.draining().is_none();
    // Missing copies are no reason to hand a lease over: a successor would have to confirm the same commits.
    node.home_lease.set_readiness(if takes_writes(inputs) {
        Readiness::Able
    } else {
        Readiness::Unable
    });
    if node.settings.writes.mode == WriteMode::Home {
        return (announcement, describe_one_writer(node, roster));
    }
    let site = HomeKey::Site(node.settings.node.site.clone());
    let mut servers = homes.keeper.with(|keeper, _| keeper.servers().clone());
    let writes = &node.settings.writes;
    for key in writes.leased_homes() {
        let holder = node.home_lease.holder(&key);
        servers.insert(key, holder);
    }
    let sites = servers.iter().filter_map(|(key, server)| {
        Some((key.site().filter(|it| !it.is_empty())?.to_owned(), *server))
    });
    let site_roles = writes.site_roles.iter().map(|(site, roles)| {
        let (roles, failover) = (roles.clone(), super::lease::site_failover(node));
        (site.clone(), SiteRoles { roles, failover })
    });
    let report = HomeReport {
        mesh: servers.get(&HomeKey::Mesh).copied().flatten(),
        site: servers.get(&site).copied().flatten(),
        sites: sites.collect(),
        enforced_for: match writes.has_lease_for(&HomeKey::Mesh) {
            true => EnforcedFor::SomeRoles,
            false => EnforcedFor::Nobody,
        },
        site_roles: site_roles.collect(),
    };
    (announcement, report)
}

fn observe_standing(node: &FailoverContext, inputs: &Inputs<'_>) -> Standing {
    if takes_writes(inputs) && unfit_reason(node).is_none() {
        return Standing::Able;
    }
    let commits = health_of(node, inputs.me).commits();
    if inputs.observed.postgres.known().is_some() && sends_changes(state_of(inputs).0) && commits {
        Standing::Unable
    } else {
        Standing::Down
    }
}

/// Does a running server in this state send its changes to all members?
fn sends_changes(state: NodeState) -> bool {
    use NodeState::{Booting, Configuring, Leaving, Ready, Resyncing};
    matches!(state, Booting | Configuring | Ready | Resyncing | Leaving)
}

/// The one writer is the home of its site too.
fn describe_one_writer(node: &FailoverContext, roster: &Roster) -> HomeReport {
    let mesh = node.home_lease.holder(&HomeKey::Mesh);
    let is_local = |home: &NodeId| {
        let record = roster.records.get(home);
        record.is_some_and(|it| it.site == node.settings.node.site)
    };
    HomeReport {
        mesh,
        site: mesh.filter(is_local),
        enforced_for: EnforcedFor::AllRoles,
        ..HomeReport::default()
    }
}

/// Why load balancers should avoid this node, although it takes writes.
#[must_use]
pub fn unready_reason(node: &FailoverContext) -> Option<String> {
    let draining = node.failover.draining().map(str::to_owned);
    draining.or_else(|| unfit_reason(node))
}

/// Why load balancers should avoid this node, for any reason other than a drain.
fn unfit_reason(node: &FailoverContext) -> Option<String> {
    let blocked = || {
        let durability = node.failover.durability();
        let blocked = durability
            .as_ref()
            .filter(|report| report.blocks_commits())?;
        Some(format!("durability.strict: {}", blocked.in_words()))
    };
    let answering = node
        .failover
        .answers
        .recent(node.clocks.mono(), HomePace::SLOW.answer_age_max);
    let in_roster = |test: &dyn Fn(&Roster) -> bool| node.cluster.with_roster(test) == Some(true);
    let has_room = |it: &NodeRecord| {
        answering.contains(&it.node)
            && it.home.able
            && !it
                .findings
                .iter()
                .any(|it| it.code.known() == Some(FindingCode::DiskFull))
    };
    let sick = match health_of(node, node.id()).cause {
        Some(Sickness::Closed) => Some(Sickness::Closed.in_words()),
        // Only the lease takes applications away from its holder: they have nowhere else to go.
        _ if node.home_lease.holds_any() => None,
        // Disks of one size fill up together, and can still be read.
        Some(Sickness::DiskFull) if !in_roster(&|it| it.records.values().any(has_room)) => None,
        cause => cause.map(Sickness::in_words),
    };
    let former = node.home_lease.pending_change().and_then(|it| it.former);
    let changing = former.filter(|it| it.mode == WriteMode::Home);
    let sick =
        sick.or(changing.map(|_| "it refuses writes until the change of writes.mode is complete"));
    blocked().or(sick.map(str::to_owned))
}

fn takes_writes(inputs: &Inputs<'_>) -> bool {
    let postgres = inputs.observed.postgres.known();
    state_of(inputs).0 == NodeState::Ready
        && postgres.is_some_and(|postgres| postgres.gate_open)
        && clock::unready_reason(inputs).is_none()
}
