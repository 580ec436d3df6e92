//! Carries node records between members: pushed when ours says something new, fetched on a hint
//! from gossip, and every few seconds with a random member, so that nothing stays unknown or old.
//! Fetches the tables of members whose catalogue differs from ours.
//!
//! Must not decide what a record means.

use super::{clones, keys};
use crate::state::agent::AgentState;
use crate::state::context::ClusterContext;
use log::debug;
use pgaa_core::cluster::mesh_config::MeshConfig;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::Catalog;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::NodeId;
use pgaa_network::peer::{PeerError, Refusal};
use rand::RngExt;
use rand::seq::IteratorRandom;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// The interval between two exchanges with a random member.
const PERIOD: Duration = Duration::from_secs(5);

/// Pushes are bundled: a change that follows another within this time goes with it.
const BUNDLE: Duration = Duration::from_millis(5);

/// The delay before a member that failed is asked again.
const RETRY: Duration = Duration::from_millis(100);

/// How often a member that fails is asked again before the next period.
const RETRIES_MAX: u32 = 20;

/// Runs until the task is dropped. `hints` carries nodes whose record is said to be newer than
/// what we have, and nodes that came back.
pub async fn run(node: Arc<ClusterContext>, mut hints: mpsc::Receiver<NodeId>) {
    let mut periodic = node.clocks.ticker(PERIOD);
    // The first tick is due at once: after a start everybody is asked.
    let mut running: JoinSet<((NodeId, SocketAddr), bool)> = JoinSet::new();
    // Each target has one exchange at a time, so a slow target gets several changes in one. The value is true if another exchange must
    // follow.
    let mut in_flight: BTreeMap<(NodeId, SocketAddr), bool> = BTreeMap::new();
    let mut failures: BTreeMap<NodeId, u32> = BTreeMap::new();
    let mut first = true;
    loop {
        let targets: Vec<(NodeId, SocketAddr)> = tokio::select! {
            () = node.formation.enrolled() => other_members(&node),
            () = node.cluster.record_changed.notified() => {
                tokio::time::sleep(BUNDLE).await;
                other_members(&node)
            }
            Some(hinted) = hints.recv() => match address_of(&node, hinted) {
                Some(found) => vec![found],
                // A node that calls itself takes itself for a copy.
                None if hinted == node.id() => Vec::new(),
                None => seed_addresses(&node).map(|seed| (hinted, seed)).collect(),
            },
            _ = periodic.tick() => {
                let mut all = other_members(&node);
                if !std::mem::take(&mut first) && !all.is_empty() {
                    let chosen = rand::rng().random_range(0..all.len());
                    all = vec![all.swap_remove(chosen)];
                }
                all.extend(exchange_at_seeds(&node));
                all.extend(removed_nodes(&node));
                all
            }
            Some(Ok((target, done))) = running.join_next(), if !running.is_empty() => {
                let again = count_failures(&mut failures, target.0, done);
                let retried = again.then(|| address_of(&node, target.0)).flatten();
                let is_due = in_flight.remove(&target) == Some(true) && retried != Some(target);
                retried.into_iter().chain(is_due.then_some(target)).collect()
            }
        };
        for target @ (peer, address) in targets {
            if *in_flight
                .entry(target)
                .and_modify(|it| *it = true)
                .or_default()
            {
                continue;
            }
            let pause = failures.get(&peer).map_or(Duration::ZERO, |_| RETRY);
            let node = Arc::clone(&node);
            running.spawn(async move {
                tokio::time::sleep(pause).await;
                (target, exchange_rosters(node, peer, address).await)
            });
        }
    }
}

/// Counts how often a member has failed in a row; says whether it is asked again soon. While a
/// mesh forms a member may be a moment behind with its certificate; one that is gone comes back
/// with a hint from gossip.
fn count_failures(failures: &mut BTreeMap<NodeId, u32>, peer: NodeId, done: bool) -> bool {
    if done {
        failures.remove(&peer);
        return false;
    }
    let count = failures.entry(peer).or_default();
    *count = count.saturating_add(1);
    *count <= RETRIES_MAX
}

/// Every other member and where it is, as far as known: by its record, or, while it has none, by
/// what the founding has seen.
fn other_members(node: &ClusterContext) -> Vec<(NodeId, SocketAddr)> {
    let members = node
        .cluster
        .with_roster(Roster::everyone)
        .unwrap_or_default();
    members
        .into_iter()
        .filter_map(|member| address_of(node, member))
        .collect()
}

/// The addresses in `cluster.seeds`. TLS makes sure that the right node answers. Nodes that gossip sees but that are no
/// members are called there as well: they may have removed this node, and then say so.
fn seed_addresses(node: &ClusterContext) -> impl Iterator<Item = SocketAddr> {
    node.formation.founding().resolved().to_vec().into_iter()
}

/// Tries the seeds when no member answers at its last address: all members may have other addresses now, as machines that were switched off
/// together can have. So each member is looked for at the seeds.
fn exchange_at_seeds(node: &ClusterContext) -> Vec<(NodeId, SocketAddr)> {
    let reach = node.cluster.reach(node.clocks.mono());
    if reach.is_empty() || reach.values().any(|reach| *reach != Reach::Down) {
        return Vec::new();
    }
    let pairs =
        seed_addresses(node).flat_map(|seed| reach.keys().map(move |member| (*member, seed)));
    pairs.collect()
}

/// The removed nodes to call. Such a node may have removed this one too, and says so only when called. After a rotation, gossip no longer
/// finds it. So each seed that is no member's address is tried, for every removed node that has called and for a random one.
fn removed_nodes(node: &ClusterContext) -> Vec<(NodeId, SocketAddr)> {
    let mut removed = node.formation.take_removed_callers();
    if node.cluster.split_reason().is_some() {
        return Vec::new();
    }
    let mut seeds: Vec<SocketAddr> = seed_addresses(node).collect();
    node.cluster.with_roster(|roster| {
        seeds.retain(|seed| roster.all_records().all(|it| it.endpoints.grpc != *seed));
        let known = roster.tombstones.iter();
        let known = known.filter(|(_, it)| !it.left && it.key.is_some());
        removed.extend(known.map(|(id, _)| *id).choose(&mut rand::rng()));
    });
    let pairs = |id| seeds.iter().map(move |seed| (id, *seed));
    removed.into_iter().flat_map(pairs).collect()
}

fn address_of(node: &ClusterContext, member: NodeId) -> Option<(NodeId, SocketAddr)> {
    if member == node.id() {
        return None;
    }
    let record = node
        .cluster
        .with_roster(|roster| roster.record(member).map(|record| record.endpoints.grpc));
    let address = record
        .flatten()
        .or_else(|| node.formation.founding().address_of(member))?;
    Some((member, address))
}

/// One exchange: offers what the other may lack, takes what we lack, and answers what it wants.
/// Returns whether the member answered.
pub async fn exchange_rosters(
    node: Arc<ClusterContext>,
    peer: NodeId,
    address: SocketAddr,
) -> bool {
    let Some(roster) = node.cluster.roster() else {
        return true;
    };
    let have = roster.versions();
    let mut offer = roster_subset(&roster, &BTreeSet::from([node.id()]));
    // A removed node is called only to see whether it refuses this one, so it must not get the settings' secrets.
    let is_removed = roster.tombstones.contains_key(&peer);
    if is_removed {
        offer.config = MeshConfig::default();
    }
    let answer = node.peers.exchange(peer, address, have, offer).await;
    let (mut theirs, want) = match answer {
        Ok(_) if is_removed => return true,
        Ok(answer) => answer,
        Err(PeerError::Refused { address, refusal }) => {
            note_refusal(&node, peer, address, &refusal).await;
            return true;
        }
        Err(error) => {
            debug!("{} was not reached: {error}", peer.short());
            return false;
        }
    };
    node.cluster.note_answer(peer, node.clocks.mono());
    if let Err(refusal) = clones::drop_clone_records(&node, peer, &mut theirs).await {
        debug!("{} is not believed: {refusal}", peer.short());
        return true;
    }
    let now = node.clocks.now();
    if let Err(error) = node.cluster.merge(&theirs, now) {
        debug!("what {} knows was not taken: {error}", peer.short());
        return true;
    }
    let wanted: BTreeSet<NodeId> = want.into_iter().collect();
    if !wanted.is_empty() {
        let roster = node.cluster.roster().unwrap_or(roster);
        let offer = roster_subset(&roster, &wanted);
        if let Err(error) = node
            .peers
            .exchange(peer, address, roster.versions(), offer)
            .await
        {
            debug!("{} did not take what it wanted: {error}", peer.short());
        }
    }
    fetch_tables(&node, peer, address).await;
    true
}

/// A member that answers and refuses says something about this node's place in the mesh.
async fn note_refusal(node: &ClusterContext, peer: NodeId, address: SocketAddr, refusal: &Refusal) {
    match refusal.code.as_str() {
        "removed" | "parted" => {
            let text = format!("{} at {address} refuses this node: {refusal}", peer.short());
            node.cluster.note_parted(text);
            // Two halves that have removed each other both go on.
            let is_member = node
                .cluster
                .with_roster(|roster| roster.everyone().contains(&peer));
            if refusal.code != "parted" && is_member == Some(true) {
                node.cluster.note_removed(peer);
            }
        }
        "unproven" if !node.cluster.lifecycle().joined && !node.trust.holds_authority() => {
            if let Err(error) = keys::enrol_again(node, address).await {
                debug!("{} did not enrol this node again: {error:#}", peer.short());
            }
        }
        clones::TWIN => clones::quarantine_clone(node, refusal),
        _ => debug!("{} refuses an exchange: {refusal}", peer.short()),
    }
}

/// The roster with the records of `nodes` alone.
fn roster_subset(roster: &Roster, nodes: &BTreeSet<NodeId>) -> Roster {
    roster.with_records(|record| nodes.contains(&record.node))
}

/// Fetches a member's tables when its digest is neither ours nor the one we have.
async fn fetch_tables(node: &AgentState, peer: NodeId, address: SocketAddr) {
    let digest_of = |member: NodeId| {
        node.cluster
            .with_roster(|r| r.records.get(&member).map(|r| r.catalog))
            .flatten()
    };
    let (Some(theirs), own) = (digest_of(peer), digest_of(node.id())) else {
        return;
    };
    if node.settings.policy.is_witness
        || own == Some(theirs)
        || node.cluster.has_catalog(peer, theirs)
    {
        return;
    }
    match node.peers.catalog(peer, address).await {
        Ok(catalog) => {
            let tables: BTreeMap<String, (u64, bool)> = catalog
                .tables
                .into_iter()
                .map(|table| (table.name, (table.structure, table.primary_key)))
                .collect();
            node.cluster.set_catalog(
                peer,
                Catalog {
                    digest: catalog.digest,
                    tables: tables.into(),
                },
            );
        }
        Err(error) => debug!("the tables of {} are unknown: {error}", peer.short()),
    }
}
