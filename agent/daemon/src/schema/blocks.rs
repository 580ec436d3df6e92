//! Shares the sequences that are older than the mesh, and keeps the lanes evenly divided: see `docs/design/sequences.md`.

use crate::state::context::SchemaContext;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::incarnation_number;
use pgaa_postgres::LaneHolders;

/// Remembers the members of the last run.
#[derive(Default)]
pub(super) struct BlockUpkeep(LaneHolders);

impl BlockUpkeep {
    /// Does nothing unless the members have changed, or the server `may_have_changed`.
    pub(super) async fn run(
        &mut self,
        node: &SchemaContext,
        may_have_changed: bool,
    ) -> anyhow::Result<()> {
        let members = lane_holders(node);
        if node.cluster.lifecycle().stage != Stage::Ready || members == self.0 && !may_have_changed
        {
            return Ok(());
        }
        let before = std::mem::take(&mut self.0);
        node.postgres.ddl.share_sequences().await?;
        // Passing lanes takes the schema lease on each node, which would delay a join, and the lanes move again after that join. So wait
        // for it to end, unless a new member needs its first lanes.
        let has_newcomer = members.ready.iter().any(|it| !before.ready.contains(it));
        if has_newcomer || members.ready.len() == members.members.len() {
            node.postgres.ddl.pass_lanes(|| lane_holders(node)).await?;
        }
        self.0 = members;
        Ok(())
    }
}

fn lane_holders(node: &SchemaContext) -> LaneHolders {
    let mut holders = LaneHolders::default();
    let Some(roster) = node.cluster.roster() else {
        return holders;
    };
    for member in roster.members() {
        let number = roster
            .epoch(member)
            .map(|epoch| i64::from(incarnation_number(member, epoch)));
        holders.members.extend(number);
        if roster
            .record(member)
            .is_some_and(|it| it.state != NodeState::Joining)
        {
            holders.ready.extend(number);
        }
    }
    holders
}
