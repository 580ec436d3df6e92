//! Derives the home of the mesh and of this node's site from the members' records. The core decides.

use super::pings;
use super::sickness::sickness_of;
use crate::daemon::state::context::FailoverContext;
use crate::events::EventKind;
use pgaa_core::cluster::record::{HomeAnnouncement, NodeRecord};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::failover::home::{HomeCandidate, HomePace, HomeVacancy, Writable, decide_home};
use pgaa_core::failover::home_lease::Readiness;
use pgaa_core::failover::sickness::Sickness;
use pgaa_core::finding::FindingCode;
use pgaa_core::ids::NodeId;
use pgaa_core::plan::{Inputs, clock, state_of};
use pgaa_core::replication::stragglers::is_left_behind;
use pgaa_core::status::{EnforcedFor, HomeReport};

/// The state between two iterations of the loop.
#[derive(Debug, Default)]
pub struct HomeElection {
    mesh: HomeVacancy,
    site: HomeVacancy,
}

impl HomeElection {
    /// Is this node about to take over, if nothing changes?
    #[must_use]
    pub fn wait(&self) -> bool {
        self.mesh.awaits_turn() || self.site.awaits_turn()
    }

    /// Decides, and returns what this node says of it to others and to people.
    pub fn decide(
        &mut self,
        node: &FailoverContext,
        inputs: &Inputs<'_>,
    ) -> (HomeAnnouncement, HomeReport) {
        let Some(roster) = inputs.roster else {
            return Default::default();
        };
        let own = roster.records.get(&inputs.me);
        let announcement = own.map(|record| record.home).unwrap_or_default();
        let able = takes_writes(inputs) && unready_reason(node).is_none();
        if node.settings.writes.has_lease() {
            return apply_lease(
                node,
                inputs,
                HomeAnnouncement {
                    able,
                    ..announcement
                },
            );
        }
        let heard = node.cluster.exchanged_with();
        let pace = pings::home_pace(node);
        let answering = node
            .failover
            .answers
            .recent(node.clocks.mono(), pace.answer_age_max);
        // Its own agent may be unable to say so. Only a third server shows which end of a slow link is at fault.
        let has_third = roster
            .members()
            .iter()
            .filter(|id| **id != inputs.me && answering.contains(id))
            .count()
            > 1;
        let is_sick = |id| {
            sickness_of(node, id)
                .is_some_and(|it| it == Sickness::Disk || it == Sickness::Slow && has_third)
        };
        let member = |id: NodeId, claim: fn(&HomeAnnouncement) -> u64| {
            let record = roster.record(id);
            let reachable = id == inputs.me || (answering.contains(&id) && heard.contains(&id));
            HomeCandidate {
                node: id,
                ordinal: record.and_then(|record| record.ordinal),
                reachable,
                writable: match (id == inputs.me, reachable) {
                    (true, _) => own_writability(inputs, able),
                    (false, true) if is_sick(id) => Writable::Silent,
                    (false, true) => record.map_or(Writable::Silent, writability_of),
                    (false, false) => Writable::Silent,
                },
                claim: record.map_or(0, |record| claim(&record.home)),
            }
        };
        let members = roster.everyone();
        let all: Vec<HomeCandidate> = members.iter().map(|id| member(*id, |it| it.mesh)).collect();
        let mesh = decide_home(inputs.now, inputs.me, &all, &pace, &mut self.mesh);
        let site = &node.settings.node.site;
        let here = members.iter().filter(|id| {
            let record = roster.records.get(id);
            **id == inputs.me && !inputs.policy.is_witness
                || record.is_some_and(|record| record.site == *site)
        });
        let near: Vec<HomeCandidate> = here.map(|id| member(*id, |it| it.site)).collect();
        let site = decide_home(inputs.now, inputs.me, &near, &pace, &mut self.site);
        if mesh.claim > announcement.mesh {
            let text = "this node is now the home (/home): applications that use a single writer write here";
            node.record_event(EventKind::HomeTaken, text);
        }
        let announcement = HomeAnnouncement {
            able,
            mesh: mesh.claim,
            site: site.claim,
        };
        let report = HomeReport {
            mesh: mesh.home,
            site: site.home,
            enforced_for: EnforcedFor::Nobody,
        };
        (announcement, report)
    }
}

/// The holder of the lease is the home, also of its site.
fn apply_lease(
    node: &FailoverContext,
    inputs: &Inputs<'_>,
    announcement: HomeAnnouncement,
) -> (HomeAnnouncement, HomeReport) {
    // Missing copies are no reason to hand over: a successor would have to confirm the same commits.
    node.home_lease.set_readiness(if takes_writes(inputs) {
        Readiness::Able
    } else {
        Readiness::Unable
    });
    let mesh = node.home_lease.view().0.home;
    let record = |home: &NodeId| inputs.roster?.records.get(home);
    let site =
        mesh.filter(|home| record(home).is_some_and(|it| it.site == node.settings.node.site));
    let enforced_for = node
        .settings
        .writes
        .roles()
        .map_or(EnforcedFor::AllRoles, |_| EnforcedFor::SomeRoles);
    (
        announcement,
        HomeReport {
            mesh,
            site,
            enforced_for,
        },
    )
}

/// Why load balancers should avoid this node, although it takes writes.
#[must_use]
pub fn unready_reason(node: &FailoverContext) -> Option<String> {
    let draining = node.failover.draining().map(str::to_owned);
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
    let sick = match sickness_of(node, node.id()) {
        Some(Sickness::Closed) => Some(Sickness::Closed.in_words()),
        // Only the lease takes applications away from its holder: they have nowhere else to go.
        _ if node.home_lease.view().0.home == Some(node.id()) => None,
        // Disks of one size fill up together, and can still be read.
        Some(Sickness::DiskFull) if !in_roster(&|it| it.records.values().any(has_room)) => None,
        Some(sickness) => Some(sickness.in_words()),
        None => in_roster(&|it| is_left_behind(it, node.id(), &answering))
            .then_some("it can't keep up with the others"),
    };
    let former = node.home_lease.pending_change().and_then(|it| it.former);
    let changing = former.filter(|it| it.roles().is_none());
    let sick =
        sick.or(changing.map(|_| "it refuses writes until the change of writes.mode is complete"));
    draining.or_else(blocked).or(sick.map(str::to_owned))
}

fn takes_writes(inputs: &Inputs<'_>) -> bool {
    let postgres = inputs.observed.postgres.known();
    state_of(inputs).0 == NodeState::Ready
        && postgres.is_some_and(|postgres| postgres.gate_open)
        && clock::unready_reason(inputs).is_none()
}

fn own_writability(inputs: &Inputs<'_>, able: bool) -> Writable {
    match (able, inputs.observed.postgres.known()) {
        (true, _) => Writable::Able,
        (false, Some(_)) => Writable::Retires,
        (false, None) => Writable::Silent,
    }
}

fn writability_of(record: &NodeRecord) -> Writable {
    match record.state {
        _ if record.home.able => Writable::Able,
        // Its server doesn't answer; most likely it is back in a moment.
        NodeState::Booting | NodeState::Configuring => Writable::Silent,
        NodeState::Discovering
        | NodeState::Forming
        | NodeState::Enrolling
        | NodeState::WaitingForClock
        | NodeState::Joining
        | NodeState::Ready
        | NodeState::Resyncing
        | NodeState::Leaving
        | NodeState::Left
        | NodeState::Quarantined => Writable::Retires,
    }
}
