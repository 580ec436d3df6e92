//! The members, as the row check sees them.

use crate::rows::participants::Participants;
use futures_util::future::{join_all, try_join_all};
use pgaa_base::deadlines::TimedAttempt;
use pgaa_core::deadline::Patience;
use pgaa_core::ids::NodeId;
use pgaa_core::rows::{
    CollisionLease, Content, ORDER_MAX, ReadTime, Repair, RepairOutcome, RowState, Rows,
};
use pgaa_core::verify::{ComparisonFailure, Key, Range};
use pgaa_network::peer::{CheckAnswer, RowCheckRequest, TableCompareRequest};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::sleep;

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// All members, by their agents.
pub struct MemberRows<'a> {
    participants: &'a Participants<'a>,
    /// The tables whose keys are known to be the same on all nodes.
    agreed: Mutex<BTreeSet<String>>,
    /// The collision leases that this node holds, by grantor and table.
    grants: Mutex<BTreeSet<(NodeId, String)>>,
    attempt: TimedAttempt,
    first_reading: fn(Vec<Key>) -> RowCheckRequest,
    departing: Vec<NodeId>,
    /// Do repairs queue their whole table, instead of each row?
    queues_table: bool,
}

impl<'a> MemberRows<'a> {
    /// Creates the state for one round, which compares the key of each table once.
    pub fn new(participants: &'a Participants<'a>) -> MemberRows<'a> {
        let departing = participants.departing();
        MemberRows {
            participants,
            agreed: Mutex::default(),
            grants: Mutex::default(),
            attempt: TimedAttempt::start("repairing rows", ORDER_MAX),
            // The deletes decide whether the row of a departing node counts.
            first_reading: match departing.is_empty() {
                true => RowCheckRequest::Versions,
                false => RowCheckRequest::States,
            },
            departing,
            queues_table: false,
        }
    }

    /// The same for rows that are known to differ. Both readings have all deletes, so that one round decides.
    pub fn for_differing_rows(participants: &'a Participants<'a>) -> MemberRows<'a> {
        MemberRows {
            first_reading: RowCheckRequest::States,
            departing: Vec::new(),
            ..MemberRows::new(participants)
        }
    }

    /// As `for_differing_rows`, for a large part of a table. Comparing the table again by ranges is cheaper than comparing each row.
    pub fn for_bulk_repair(participants: &'a Participants<'a>) -> MemberRows<'a> {
        MemberRows {
            queues_table: true,
            ..MemberRows::for_differing_rows(participants)
        }
    }

    async fn read(
        &self,
        of: NodeId,
        table: &str,
        keys: &[Key],
        request: fn(Vec<Key>) -> RowCheckRequest,
    ) -> Result<(ReadTime, Vec<RowState>), ComparisonFailure> {
        let answer = self
            .participants
            .check(of, table, request(keys.to_vec()))
            .await?;
        let CheckAnswer::States(at, mut states) = answer else {
            return Err(self.participants.unexpected_answer(of));
        };
        if self.departing.contains(&of) {
            let rows = &self.participants.node().postgres.rows;
            let is_merged = rows.is_merged(table).await;
            let is_merged = is_merged.map_err(|error| ComparisonFailure(error.to_string()))?;
            for one in &mut states {
                (one.is_departing, one.is_merged) = (true, is_merged);
            }
        }
        if states.len() == keys.len() {
            Ok((at, states))
        } else {
            Err(self.participants.unexpected_answer(of))
        }
    }

    /// A fence can take longer than a lease lasts. Without renewals, the nodes would keep taking a table from each other.
    async fn keep_leases(&self) -> Infallible {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            let grants = self.grants.lock().await.clone();
            let lease = CollisionLease::Renew(self.patience().limit(ORDER_MAX));
            // The renewal before the next repair reports a lease that is lost.
            join_all(
                grants
                    .iter()
                    .map(|(of, table)| self.lease(*of, table, lease)),
            )
            .await;
        }
    }

    /// Nodes create an index `CONCURRENTLY` at different times, and a key would then mean another row on each.
    async fn agree_on_key(&self, table: &str, any: Option<&Key>) -> Result<(), ComparisonFailure> {
        let empty = Range {
            after: any.cloned(),
            upto: any.cloned(),
        };
        let calls = self.nodes().into_iter().map(|of| {
            self.participants
                .compare(of, table, TableCompareRequest::Digest(empty.clone()))
        });
        if try_join_all(calls)
            .await?
            .windows(2)
            .all(|pair| pair[0] == pair[1])
        {
            Ok(())
        } else {
            Err(ComparisonFailure(
                "it has other columns, or another key, on some nodes".to_owned(),
            ))
        }
    }
}

impl Rows for MemberRows<'_> {
    fn me(&self) -> NodeId {
        self.participants.me()
    }

    fn nodes(&self) -> Vec<NodeId> {
        [self.participants.nodes(), self.departing.clone()].concat()
    }

    async fn read_states(
        &self,
        of: NodeId,
        table: &str,
        keys: &[Key],
    ) -> Result<(ReadTime, Vec<RowState>), ComparisonFailure> {
        self.read(of, table, keys, RowCheckRequest::States).await
    }

    async fn read_versions(
        &self,
        of: NodeId,
        table: &str,
        keys: &[Key],
    ) -> Result<(ReadTime, Vec<RowState>), ComparisonFailure> {
        self.read(of, table, keys, self.first_reading).await
    }

    async fn fence(&self) -> Result<(), ComparisonFailure> {
        tokio::select! {
            passed = self.participants.fence() => passed,
            never = self.keep_leases() => match never {},
        }
    }

    async fn fetch(
        &self,
        of: NodeId,
        table: &str,
        versions: &[(Key, u32)],
    ) -> Result<Vec<Option<Content>>, ComparisonFailure> {
        let answer = self
            .participants
            .check(of, table, RowCheckRequest::Values(versions.to_vec()))
            .await?;
        let CheckAnswer::Values(values) = answer else {
            return Err(self.participants.unexpected_answer(of));
        };
        if values.len() == versions.len() {
            Ok(values)
        } else {
            Err(self.participants.unexpected_answer(of))
        }
    }

    async fn ordering(
        &self,
        table: &str,
        keys: &[Key],
        valid: Duration,
    ) -> Result<(), ComparisonFailure> {
        if !self.agreed.lock().await.contains(table) {
            self.agree_on_key(table, keys.first()).await?;
            self.agreed.lock().await.insert(table.to_owned());
        }
        let whole = [Key::new()];
        let keys = if self.queues_table { &whole } else { keys };
        let noted = self
            .participants
            .node()
            .postgres
            .rows
            .order_repairs(table, keys, valid)
            .await;
        noted.map_err(|error| ComparisonFailure(error.to_string()))
    }

    fn patience(&self) -> Patience {
        self.attempt.patience
    }

    async fn lease(
        &self,
        of: NodeId,
        table: &str,
        lease: CollisionLease,
    ) -> Result<bool, ComparisonFailure> {
        let request = RowCheckRequest::Lease(self.me(), lease);
        let answer = self.participants.check(of, table, request).await?;
        let is_granted = matches!(answer, CheckAnswer::Granted(true));
        let (mut grants, grant) = (self.grants.lock().await, (of, table.to_owned()));
        if is_granted && lease != CollisionLease::Release {
            grants.insert(grant);
        } else {
            grants.remove(&grant);
        }
        Ok(is_granted)
    }

    fn damaged(&self) -> Vec<usize> {
        self.participants.damaged()
    }

    async fn note_doubtful_restore(&self, table: &str) -> Result<(), ComparisonFailure> {
        let recorded = self
            .participants
            .node()
            .postgres
            .rows
            .record_restored(table)
            .await;
        recorded.map_err(|error| ComparisonFailure(error.to_string()))
    }

    fn chosen(&self) -> Option<usize> {
        self.participants.chosen()
    }

    fn take_congestion(&self) -> bool {
        self.participants.take_congestion()
    }

    fn is_partial(&self) -> bool {
        !self.participants.silent().is_empty()
    }

    async fn repair(
        &self,
        of: NodeId,
        table: &str,
        repairs: &[Repair],
    ) -> Result<Vec<RepairOutcome>, ComparisonFailure> {
        let answer = self
            .participants
            .check(of, table, RowCheckRequest::Repair(repairs.to_vec()))
            .await?;
        let CheckAnswer::Repaired(done) = answer else {
            return Err(self.participants.unexpected_answer(of));
        };
        if done.contains(&RepairOutcome::Expired) {
            self.attempt.note_expiry();
        } else if done.contains(&RepairOutcome::Done) {
            self.attempt.note_success();
        }
        if done.len() == repairs.len() {
            Ok(done)
        } else {
            Err(self.participants.unexpected_answer(of))
        }
    }
}
