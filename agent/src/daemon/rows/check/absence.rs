//! The row check while a member is down. The others settle rows among themselves, also those that it has sent to only
//! some of them, and compare these rows again when it is back.

use crate::daemon::local::origins;
use crate::daemon::local::providers::provider;
use crate::daemon::rows::participants::Participants;
use crate::daemon::state::context::RowsContext;
use crate::peer::CompareAsk;
use log::debug;
use pgaa_core::ids::{Lsn, NodeId};
use pgaa_core::life::Stage;
use pgaa_core::observed::Reach;
use pgaa_core::record::{EdgeReport, EdgeState};
use pgaa_core::roster::Roster;
use pgaa_core::rows::NamedBy;
use pgaa_core::state::NodeState;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Between two checks of the relay slot.
const PERIOD: Duration = Duration::from_secs(2);

/// The same while relations are dropped all the time: the slot retains old rows of the catalogues.
const CHURN: Duration = Duration::from_millis(500);

/// The slot advances when it retains one of these amounts of WAL for that long. Each advance reads the WAL again from the
/// server's last note of running transactions, which it writes every 15 s.
const ADVANCE_AFTER: [(u64, Duration); 3] = [
    (32 << 20, Duration::ZERO),
    (1 << 20, Duration::from_secs(15)),
    (0, Duration::from_secs(60)),
];

/// It retains more only during a long transaction. A member that needs older changes compares all tables instead.
const RETAINED_BYTES_MAX: u64 = 64 << 20;

fn edge(roster: &Roster, subscriber: NodeId, provider: NodeId) -> Option<&EdgeReport> {
    roster.records.get(&subscriber)?.edges.get(&provider)
}

/// Can the members that answer decide about rows? Not while the changes of another one still reach any of them: no
/// fence covers those.
pub(super) fn can_decide(participants: &Participants<'_>) -> bool {
    let (node, nodes) = (participants.node(), participants.nodes());
    let reach = node.cluster.reach(node.clocks.mono());
    let is_down = |roster: &Roster, silent: &NodeId| {
        let no_server = roster
            .records
            .get(silent)
            .is_some_and(|record| record.state == NodeState::Booting);
        let mut edges = nodes
            .iter()
            .filter_map(|member| edge(roster, *member, *silent));
        (no_server || reach.get(silent) != Some(&Reach::Up))
            && edges.all(|edge| edge.state != EdgeState::Replicating)
    };
    let all_down = node.cluster.with_roster(|roster| {
        participants
            .silent()
            .iter()
            .all(|silent| is_down(roster, silent))
    });
    all_down == Some(true)
        && nodes.contains(&node.id())
        && (nodes.len() > 1 || participants.silent().is_empty())
}

/// What this node has done about members that are down.
#[derive(Default)]
pub(super) struct Absences {
    /// The members without which rows were parked; `None` until those of an earlier run are queued again.
    parked_for: Option<BTreeSet<NodeId>>,
    /// The members at the last turn.
    members: BTreeSet<NodeId>,
    /// By author and peer: up to where the author's changes were read there.
    relayed: BTreeMap<(NodeId, NodeId), Lsn>,
}

impl Absences {
    /// May there be parked rows?
    pub(super) fn has_parked(&self) -> bool {
        self.parked_for
            .as_ref()
            .is_none_or(|silent| !silent.is_empty())
    }

    /// Up to where the changes of the members that are down were queued.
    pub(super) fn relayed(&self, participants: &Participants<'_>) -> BTreeMap<NodeId, Lsn> {
        let mut furthest = BTreeMap::new();
        for ((author, _), position) in &self.relayed {
            if participants.silent().contains(author) && furthest.get(author) < Some(position) {
                furthest.insert(*author, *position);
            }
        }
        furthest
    }

    /// Notes that rows may be parked for the members that this circle lacks.
    pub(super) fn note_parking(&mut self, participants: &Participants<'_>) {
        self.parked_for
            .get_or_insert_default()
            .extend(participants.silent());
    }

    /// Queues the rows that a member's return, absence or removal calls for. Returns whether there may be any.
    pub(super) async fn follow(&mut self, participants: &Participants<'_>) -> anyhow::Result<bool> {
        let node = participants.node();
        let returned = self
            .parked_for
            .as_ref()
            .is_none_or(|silent| !silent.is_subset(participants.silent()));
        if returned {
            // Its stream continues, perhaps from another database.
            node.server.set_relayed(BTreeMap::new());
            node.postgres.unpark_suspects().await?;
            self.parked_for = Some(BTreeSet::new());
            node.rows.notify_queued();
        }
        let Some(roster) = node.cluster.roster().filter(|_| can_decide(participants)) else {
            return Ok(returned);
        };
        let mut queued = returned;
        let members: BTreeSet<NodeId> = roster.members().into_iter().collect();
        for peer in participants
            .nodes()
            .into_iter()
            .filter(|peer| *peer != node.id())
        {
            for removed in self.members.difference(&members) {
                relay(participants, peer, *removed).await?;
                queued = true;
            }
            for author in participants.silent().iter().copied() {
                let position = |of| edge(&roster, of, author).map(|edge| edge.position);
                let known = position(node.id()).max(self.relayed.get(&(author, peer)).copied());
                if let Some(ahead) = position(peer).filter(|theirs| Some(*theirs) > known) {
                    if !relay(participants, peer, author).await? {
                        super::name_all(node, NamedBy::Verify).await?;
                    }
                    self.relayed.insert((author, peer), ahead);
                    queued = true;
                }
            }
        }
        self.members = members;
        Ok(queued)
    }
}

/// Queues the changes of `author` that `peer` has. Returns whether it has retained all that this node lacks.
async fn relay(
    participants: &Participants<'_>,
    peer: NodeId,
    author: NodeId,
) -> anyhow::Result<bool> {
    // Only WAL that is on disk is decoded, and a heartbeat flushes it.
    participants
        .compare(peer, "", CompareAsk::Beat)
        .await
        .map_err(super::told)?;
    let node = participants.node();
    let complete = node
        .postgres
        .queue_missed(&provider(node, peer)?, author)
        .await?;
    node.rows.notify_queued();
    Ok(complete)
}

/// Retains the changes that this node has applied until all members have them. For as long as the agent runs.
pub async fn retain_changes(node: Arc<RowsContext>) {
    let mut stage = node.cluster.stage.subscribe();
    while stage.wait_for(|stage| *stage == Stage::Ready).await.is_ok() {
        if let Err(error) = retain(&node).await {
            debug!("the changes of other nodes are not retained now: {error:#}");
        }
        sleep(CHURN).await;
    }
}

async fn retain(node: &Arc<RowsContext>) -> anyhow::Result<()> {
    let members = || node.cluster.with_roster(|roster| roster.records.len());
    // With two members nobody is left to ask.
    if members() < Some(3) {
        return Ok(());
    }
    let slot = node.postgres.relay_slot().await?;
    let mut advanced = node.clocks.mono();
    while node.cluster.life().stage == Stage::Ready {
        // Readers find an author's changes by its origin.
        origins::read(node).await?;
        let (now, (bytes, end)) = (node.clocks.mono(), slot.retained().await?);
        let churns = node.postgres.catalog_churns(now).await;
        let is_due =
            |(least, after): &(u64, Duration)| bytes >= *least && now.since(advanced) >= *after;
        if churns || ADVANCE_AFTER.iter().any(is_due) {
            let (participants, _) = Participants::gather(node);
            let everywhere = participants.silent().is_empty()
                && super::trailing(node).is_none()
                && matches!(timeout(PERIOD, participants.fence()).await, Ok(Ok(())));
            if everywhere || bytes > RETAINED_BYTES_MAX {
                slot.advance(end).await?;
                advanced = now;
            }
        }
        node.next_poll(if churns { CHURN } else { PERIOD }).await;
    }
    Ok(())
}
