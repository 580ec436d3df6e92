//! Admits a machine with the user-data's token only while the mesh lacks a node.
//!
//! Must not count the vacancies: `pgaa_core::cluster::vacancy` does.

use super::clones::run_at;
use crate::state::context::ClusterContext;
use crate::state::formation::NO_VACANCY;
use futures_util::future::join_all;
use pgaa_base::config::Settings;
use pgaa_base::trust::TokenId;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::vacancy::{WantedSize, has_vacancy};
use pgaa_core::founding::Hello;
use pgaa_core::ids::NodeId;
use pgaa_core::timer::LongTimer;
use pgaa_network::peer::Refusal;
use std::collections::BTreeSet;
use std::time::Duration;

/// A silent member keeps its place for this long, which covers a reboot, or for `cluster.replace_after_s` if that is less.
const RESTART_MAX: LongTimer = LongTimer::seconds(120, 15);

/// Reserves a place for a new machine, or refuses it. A token with its own number of machines needs no vacancy.
pub async fn reserve_place(
    node: &ClusterContext,
    roster: &Roster,
    hello: &Hello,
    token: &TokenId,
) -> Result<(), Refusal> {
    let is_member = roster.everyone().contains(&hello.node);
    let needs_vacancy = !is_member && node.trust.tokens.only_fills_vacancies(token);
    let wanted = needs_vacancy.then(|| wanted_size(&node.settings));
    let mut present = match wanted {
        Some(_) => present_members(node, roster).await,
        None => BTreeSet::new(),
    };
    let now = node.clocks.mono();
    let mut admitted = node.formation.admitted(now);
    let is_other = |it: &&NodeId| **it != hello.node && !roster.tombstones.contains_key(*it);
    // Once a machine has a record, it counts like a member.
    let newcomers = admitted.keys().filter(is_other);
    present.extend(newcomers.filter(|it| roster.record(**it).is_none()));
    if wanted.is_some_and(|it| !has_vacancy(roster, it, &present, hello.epoch.is_witness())) {
        let text = format!(
            "join token {token}: it only fills a vacancy, and the mesh has none for this machine, with {} nodes that \
             answer or may be restarting; raise cluster.wanted_nodes, or use `pgaa-agent token create`",
            present.len()
        );
        return Err(Refusal::new(NO_VACANCY, &text));
    }
    admitted.insert(hello.node, now);
    Ok(())
}

fn wanted_size(settings: &Settings) -> WantedSize {
    match settings.wanted_nodes {
        Some(count @ 1..) => WantedSize::Stated(count),
        _ => WantedSize::AtLeast(settings.policy.expect),
    }
}

/// The members that answer or may be restarting, this node among them. A silent member is called once more before it counts as missing.
async fn present_members(node: &ClusterContext, roster: &Roster) -> BTreeSet<NodeId> {
    let now = node.clocks.mono();
    let reach = node.cluster.reach(now);
    let replace_after = node.settings.policy.replace_after;
    let silence_max = replace_after
        .unwrap_or(Duration::MAX)
        .min(RESTART_MAX.get());
    let answers = async |(member, address)| {
        let is_up = member == node.id() || reach.get(&member) == Some(&Reach::Up);
        let may_restart = node.cluster.silent_for(member, now) < silence_max;
        (is_up || may_restart || run_at(node, member, address).await.is_some()).then_some(member)
    };
    let members = roster.all_records().map(|it| (it.node, it.endpoints.grpc));
    let members: Vec<_> = members.collect();
    let answers = join_all(members.into_iter().map(answers)).await;
    answers.into_iter().flatten().chain([node.id()]).collect()
}
