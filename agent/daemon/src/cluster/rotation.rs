//! Gives the cluster new keys after each removal, and on a schedule.
//!
//! One member does it. Must not know how keys are changed: `membership` and `keys` do.

use super::membership::{Rotation, rotate_keys};
use crate::state::context::ClusterContext;
use log::{info, warn};
use pgaa_base::trust::Authority;
use pgaa_core::cluster::membership::membership_voters;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::NodeRecord;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::quorum::is_majority;
use pgaa_core::timer::LongTimer;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The interval of the check whether new keys are due.
const PERIOD: Duration = Duration::from_secs(5);

/// The delay after a rotation that has failed.
const RETRY: LongTimer = LongTimer::seconds(30, 5);

/// The maximum wait of a scheduled rotation for all members to be ready, reachable and on one version. An absent member gets the keys later.
const PATIENCE: Duration = Duration::from_secs(7 * 86_400);

/// The maximum wait after a removal for joins and upgrades to end. A connection that is opened during a rotation can fail.
const PATIENCE_AFTER_REMOVAL: LongTimer = LongTimer::seconds(600, 60);

/// What the member that rotates knows of the others.
struct MeshCondition {
    has_removed_since_rotation: bool,
    /// Do all reachable members run the same version, with none of them joining?
    is_stable: bool,
    /// Are all members ready, and do they answer?
    are_all_ready: bool,
}

/// Runs until the task is dropped.
pub async fn run(node: Arc<ClusterContext>) {
    let routine = Rotation {
        routine: true,
        ..Rotation::default()
    };
    let mut removed_at = None;
    loop {
        node.clocks.pulse(PERIOD).await;
        let Some(condition) = observe(&node) else {
            continue;
        };
        let now = node.clocks.mono();
        removed_at = removed_at
            .or(Some(now))
            .filter(|_| condition.has_removed_since_rotation);
        let follows_removal = removed_at
            .is_some_and(|at| condition.is_stable || now.since(at) >= PATIENCE_AFTER_REMOVAL.get());
        let rotated = match are_keys_due(&node, condition.is_stable && condition.are_all_ready) {
            Ok(false) if !follows_removal => continue,
            Err(error) if !follows_removal => Err(error.context("their age is unknown")),
            Ok(_) | Err(_) => rotate_keys(&node, routine).await,
        };
        match rotated {
            Ok(text) => info!("{text}"),
            Err(error) => {
                warn!("the keys of the cluster stay for now: {error:#}");
                sleep(RETRY.get()).await;
            }
        }
    }
}

/// `None` unless this node is the first ready server that answers, and can rotate the keys now.
fn observe(node: &ClusterContext) -> Option<MeshCondition> {
    // An organisation replaces its CA itself.
    node.trust
        .with_authority(Authority::is_own)
        .filter(|it| *it)?;
    let reach = node.cluster.reach(node.clocks.mono());
    let authority = node.credentials.authority();
    let answers =
        |it: &&NodeRecord| it.node == node.id() || reach.get(&it.node) == Some(&Reach::Up);
    let is_ready = |it: &&NodeRecord| it.state == NodeState::Ready;
    let observe = |roster: &Roster| {
        let answering = || roster.all_records().filter(answers);
        let first = roster.records.values().filter(answers).find(is_ready)?;
        let voters = membership_voters(roster);
        let votes = answering().filter(|it| voters.contains(&it.node)).count();
        let versions: BTreeSet<&str> = answering().map(|it| it.versions.agent.as_str()).collect();
        let is_current = roster
            .keys
            .as_ref()
            .is_none_or(|it| Some(it.ca) == authority);
        (first.node == node.id() && is_current && is_majority(votes, voters.len())).then(|| {
            MeshCondition {
                has_removed_since_rotation: roster.has_removed_since_rotation(),
                is_stable: versions.len() == 1
                    && answering().all(|it| it.state != NodeState::Joining),
                are_all_ready: answering().filter(is_ready).count() == roster.everyone().len(),
            }
        })
    };
    node.cluster.with_roster(observe).flatten()
}

/// Are the keys older than `security.rotate_keys_d` allows?
fn are_keys_due(node: &ClusterContext, is_convenient: bool) -> anyhow::Result<bool> {
    let made = node.trust.with_authority(Authority::made_at);
    let Some((every, made)) = node.settings.rotate_keys.zip(made) else {
        return Ok(false);
    };
    let age = node.clocks.wall().0.saturating_sub(made?.0);
    let age = Duration::from_millis(u64::try_from(age).unwrap_or(0));
    Ok(age
        >= if is_convenient {
            every
        } else {
            every + PATIENCE
        })
}
