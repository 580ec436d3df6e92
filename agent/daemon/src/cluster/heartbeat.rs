//! Writes this node's heartbeat, and keeps its table small.

use crate::state::agent::AgentState;
use crate::state::periodic::Job;
use log::warn;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::record::JoinPhase;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::reconcile::idle::IDLE_PERIOD;
use pgaa_core::reconcile::poll_interval;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The interval between two heartbeats of a mesh whose edges are made, unless it is large or idle.
const BEAT: Duration = Duration::from_secs(1);

/// How soon a node that writes no heartbeats checks that again: readiness waits for the first to arrive.
const RECHECK: Duration = Duration::from_millis(50);

const COMPACTION: Job = Job::every("compacting the heartbeat table", Duration::from_secs(30));

/// Runs until the agent stops.
pub async fn compact_table(node: Arc<AgentState>) {
    let work = || async { Ok(node.postgres.replication.compact_heartbeats().await?) };
    COMPACTION.repeat(&node, work).await;
}

/// Writes heartbeats for as long as this node is a member.
pub async fn write_heartbeats(node: Arc<AgentState>) {
    let mut last_error = String::new();
    let mut forming = node.server.watch_forming();
    let mut idle = node.server.watch_idle();
    loop {
        let lifecycle = node.cluster.lifecycle();
        let stage = lifecycle.stage;
        // A quarantined node writes no heartbeats.
        let apart = lifecycle.quarantined.is_some();
        let looked = node.heartbeat_floor().is_some();
        if stage == Stage::Single || stage == Stage::Left || apart || !looked {
            sleep(RECHECK).await;
            continue;
        }
        let hurry = *forming.borrow_and_update();
        let is_idle = *idle.borrow_and_update();
        let members = node.cluster.with_roster(|it| it.members().len());
        let poll = poll_interval(members.unwrap_or_default());
        let pause = if hurry {
            poll
        } else if is_idle {
            IDLE_PERIOD
        } else {
            (poll * 2).clamp(BEAT, IDLE_PERIOD)
        };
        let result = node.write_heartbeat().await;
        let error = result
            .err()
            .map(|error| format!("{error:#}"))
            .unwrap_or_default();
        if error != last_error && !error.is_empty() {
            warn!("no heartbeat could be written: {error}");
        }
        last_error = error;
        tokio::select! {
            () = node.clocks.pulse(pause) => {}
            // The wait for a heartbeat starts now.
            _ = forming.wait_for(|forming| *forming), if !hurry => {}
            _ = idle.wait_for(|idle| !*idle), if is_idle => {}
        }
    }
}

/// Are edges being made, here or elsewhere, so that somebody waits for heartbeats? Not while a
/// joiner copies, which may take hours.
pub fn is_forming(node: &AgentState, stage: Stage) -> bool {
    let links = |phase: Option<JoinPhase>| match phase {
        Some(JoinPhase::Leasing | JoinPhase::Copying | JoinPhase::CatchingUp) => false,
        Some(JoinPhase::Founding | JoinPhase::Linking | JoinPhase::Checking) | None => true,
    };
    match stage {
        // It may wait for its clock for hours.
        Stage::Founding => node.status().node.state != NodeState::WaitingForClock,
        Stage::Joining(phase) => links(Some(phase)),
        Stage::Single | Stage::Ready | Stage::Resyncing | Stage::Leaving | Stage::Left => {
            let others = node.cluster.with_roster(|roster| {
                let mut records = roster.records.values();
                records.any(|r| r.state == NodeState::Joining && links(r.phase))
            });
            others == Some(true)
        }
    }
}
