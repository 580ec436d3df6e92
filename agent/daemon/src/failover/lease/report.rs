//! Findings about the homes' leases.

use super::site_failover;
use crate::state::agent::AgentState;
use crate::state::context::FailoverContext;
use crate::state::home_lease::LeaseState;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::failover::home_lease::{Obstacle, SiteId};
use pgaa_core::finding::{Finding, FindingCode, Health, Subject};
use pgaa_core::ids::NodeId;
use pgaa_core::status::SiteFailover;
use std::time::Duration;

/// A planned move or an election takes less.
const VACANCY_MAX: Duration = Duration::from_secs(2);

pub(super) fn in_words(node: &AgentState, obstacle: Obstacle) -> String {
    let name = |member: NodeId| {
        node.cluster
            .with_roster(|roster| roster.name_of(member))
            .unwrap_or_default()
    };
    match obstacle {
        Obstacle::NoMajority => "no majority of the nodes answers".to_owned(),
        Obstacle::NoQuorumIn(site) => {
            let find = |roster: &Roster| {
                let mut sites = roster.records.values().map(|it| &it.site);
                sites.find(|it| SiteId::of(it) == site).cloned()
            };
            match node.cluster.with_roster(find).flatten() {
                Some(site) => format!("too few servers of the site {site} answer"),
                None => "no majority of the nodes answers".to_owned(),
            }
        }
        Obstacle::OtherMode(member) => format!(
            "{} has another [writes] setting, or awaits a restart",
            name(member)
        ),
        Obstacle::Unfenced(member) => format!(
            "{} doesn't answer or isn't ready, and may have taken writes with the former [writes] setting",
            name(member)
        ),
        Obstacle::Unable(member) => format!(
            "{} doesn't answer, isn't ready, or awaits a restart",
            name(member)
        ),
        Obstacle::Alone(home) => format!(
            "{} has commits that no other node has. Start it, or remove it and lose them",
            name(home)
        ),
        Obstacle::Behind { node, author } => {
            format!("{} lacks changes of {}", name(node), name(author))
        }
    }
}

/// How far this node is, if it has won the election and still applies its spools.
fn replay_progress(node: &FailoverContext, lease: &LeaseState) -> Option<String> {
    let is_elected = lease.vote().home == Some(node.id());
    let facts = node.server.last_facts().filter(|_| is_elected)?;
    let behind = facts
        .subscriptions
        .values()
        .filter(|it| it.order.receiver.received > it.position);
    let bytes = behind
        .map(|it| it.order.receiver.unread_bytes)
        .reduce(|sum, bytes| sum + bytes)?;
    let rest = match bytes {
        0 => "the last transactions are being applied".to_owned(),
        _ => format!("{} are left", pgaa_core::wal_guard::format_size(bytes)),
    };
    Some(format!(
        "it is elected, and first applies what it has received; {rest}"
    ))
}

#[must_use]
pub fn lease_findings(node: &FailoverContext) -> Vec<Finding> {
    if node.cluster.lifecycle().stage != Stage::Ready {
        return Vec::new();
    }
    let mut keys = node.settings.writes.leased_homes();
    keys.retain(|key| node.home_lease.pending_for(key).is_none());
    let leases: Vec<_> = keys.iter().map(|key| node.home_lease.of(key)).collect();
    let differs =
        pending_finding(node).or_else(|| leases.iter().find_map(|it| other_mode_finding(node, it)));
    let vacancies = leases.iter().filter_map(|it| vacancy_finding(node, it));
    differs.into_iter().chain(vacancies).collect()
}

fn pending_finding(node: &FailoverContext) -> Option<Finding> {
    let pending = node.home_lease.pending_change()?;
    let is_slow =
        node.clocks.mono().since(pending.since) > node.settings.network.drain + VACANCY_MAX;
    Some(Finding {
        severity: if is_slow {
            Health::Critical
        } else {
            Health::Degraded
        },
        code: FindingCode::WriteModeDiffers.into(),
        text: format!(
            "[writes] has changed, and this node refuses writes until the change is complete: {}",
            pending.why
        ),
        command: "wait; give all nodes the same [writes], and start those that are down".to_owned(),
        subject: Subject::default(),
    })
}

fn other_mode_finding(node: &FailoverContext, lease: &LeaseState) -> Option<Finding> {
    let obstacle = lease
        .view()
        .0
        .obstacle
        .filter(|it| matches!(it, Obstacle::OtherMode(_)))?;
    Some(Finding {
        severity: Health::Critical,
        code: FindingCode::WriteModeDiffers.into(),
        text: format!(
            "{}, so it may take writes although it is not the home",
            in_words(node, obstacle)
        ),
        command: "give all nodes the same [writes], then systemctl restart pgaa-agent".to_owned(),
        subject: Subject::default(),
    })
}

fn vacancy_finding(node: &FailoverContext, lease: &LeaseState) -> Option<Finding> {
    let (view, since) = lease.view();
    if view.home.is_some() || node.clocks.mono().since(since) <= VACANCY_MAX {
        return None;
    }
    let why = replay_progress(node, lease)
        .or_else(|| view.obstacle.map(|it| in_words(node, it)))
        .unwrap_or_else(|| {
            "the home's server doesn't answer, or an election is under way".to_owned()
        });
    let whose = lease
        .key
        .site()
        .map(|_| format!(" of {}", lease.key))
        .unwrap_or_default();
    let is_manual = site_failover(node) == SiteFailover::Manual;
    let command = match lease
        .key
        .site()
        .filter(|_| is_manual && !node.settings.policy.is_witness)
    {
        Some(site) => format!(
            "start the servers that are down, or restore the link; the site keeps writing if it is only cut off. \
             If it is lost: pgaa-agent home move {} --site {site} --force",
            node.settings.node.name
        ),
        None => {
            "pgaa-agent node list; start the nodes that are down, or remove those that are lost"
                .to_owned()
        }
    };
    Some(Finding {
        severity: Health::Critical,
        code: FindingCode::NoHome.into(),
        text: format!("this node knows of no home{whose} that takes writes: {why}"),
        command,
        subject: Subject::default(),
    })
}
