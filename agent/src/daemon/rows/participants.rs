//! The members whose rows must be the same, and what is asked of all of them: for comparing whole
//! tables and for the row check.
//!
//! Must not know what the answers are for.

use crate::daemon::state::context::RowsContext;
use crate::peer::{CheckAnswer, CompareAnswer, RowCheckRequest, TableCompareRequest};
use futures_util::future::try_join_all;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::NodeId;
use pgaa_core::verify::ComparisonFailure;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::sleep;

/// How long an edge may bring no heartbeat.
const FENCE_MAX: Duration = Duration::from_secs(60);

/// The interval at which the heartbeats' arrival is polled.
const FENCE_POLL: Duration = Duration::from_millis(50);

/// A repair takes four answers in a row, and must not expire meanwhile.
const SLOW_ANSWER: Duration = Duration::from_millis(1_200);

#[derive(Debug, Clone)]
struct Member {
    node: NodeId,
    name: String,
    address: SocketAddr,
    is_damaged: bool,
}

/// Members that are ready, or leave, and answer; this node first.
pub struct Participants<'a> {
    node: &'a Arc<RowsContext>,
    members: Vec<Member>,
    silent: BTreeSet<NodeId>,
    chosen: Option<usize>,
    /// How many fences have begun.
    fences_begun: AtomicU64,
    /// The number of the last fence that has passed. It is locked while one runs.
    fence_passed: Mutex<u64>,
    /// Has an answer about queued rows taken longer than [`SLOW_ANSWER`]?
    is_congested: AtomicBool,
}

impl<'a> Participants<'a> {
    /// Returns the members that can take part, and why the others can't.
    pub fn gather(node: &'a Arc<RowsContext>) -> (Participants<'a>, Vec<String>) {
        let (mut members, mut left_out) = (Vec::new(), Vec::new());
        let Some(roster) = node.cluster.roster() else {
            left_out.push("this node is in no cluster yet".to_owned());
            return (
                Participants {
                    node,
                    members,
                    silent: BTreeSet::new(),
                    chosen: None,
                    fences_begun: AtomicU64::new(0),
                    fence_passed: Mutex::new(0),
                    is_congested: AtomicBool::new(false),
                },
                left_out,
            );
        };
        let reach = node.cluster.reach(node.clocks.mono());
        for record in roster.records.values() {
            let name = record.name.to_string();
            let up = record.node == node.id() || reach.get(&record.node) == Some(&Reach::Up);
            if !matches!(record.state, NodeState::Ready | NodeState::Leaving) {
                left_out.push(format!("{name} is {}", record.state.label()));
            } else if !up {
                left_out.push(format!("{name} does not answer; see: pgaa-agent node list"));
            } else {
                members.push(Member {
                    node: record.node,
                    name,
                    address: record.endpoints.grpc,
                    is_damaged: record.is_damaged(),
                });
            }
        }
        // A founding member that was never there has no record.
        let silent = roster.members().into_iter();
        let silent = silent.filter(|node| !roster.records.contains_key(node));
        left_out.extend(silent.map(|node| {
            let name = roster.name_of(node);
            format!("{name} has never answered; see: pgaa-agent node list")
        }));
        members.sort_by_key(|member| (member.node != node.id(), member.name.clone()));
        let compared = roster
            .records
            .values()
            .filter(|record| record.is_compared());
        let silent = compared
            .map(|record| record.node)
            .filter(|other| members.iter().all(|member| member.node != *other))
            .collect();
        (
            Participants {
                node,
                members,
                silent,
                chosen: None,
                fences_begun: AtomicU64::new(0),
                fence_passed: Mutex::new(0),
                is_congested: AtomicBool::new(false),
            },
            left_out,
        )
    }

    /// Declares the member with this name right in all repairs.
    pub fn choose_source(&mut self, name: &str) {
        self.chosen = self.members.iter().position(|member| member.name == name);
    }

    /// The chosen node's index in [`Participants::nodes`].
    pub fn chosen(&self) -> Option<usize> {
        self.chosen
    }

    /// The indexes of those that have read damaged pages.
    pub fn damaged(&self) -> Vec<usize> {
        let members = self.members.iter().enumerate();
        members
            .filter_map(|(index, it)| it.is_damaged.then_some(index))
            .collect()
    }

    /// The members whose rows count, and that can't be asked.
    pub fn silent(&self) -> &BTreeSet<NodeId> {
        &self.silent
    }

    /// The node that asks.
    pub fn node(&self) -> &'a Arc<RowsContext> {
        self.node
    }

    /// This node's ID.
    pub fn me(&self) -> NodeId {
        self.node.id()
    }

    /// Is this a member whose rows don't count?
    pub fn is_absent(&self, other: NodeId) -> bool {
        if self.silent.contains(&other) || self.members.iter().any(|member| member.node == other) {
            return false;
        }
        let members = self.node.cluster.with_roster(|roster| roster.members());
        members.is_some_and(|members| members.contains(&other))
    }

    /// The participants' IDs.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.members.iter().map(|member| member.node).collect()
    }

    /// The participants' names.
    pub fn names(&self) -> Vec<String> {
        let names = self.members.iter().map(|member| member.name.clone());
        names.collect()
    }

    /// The name of one of them.
    pub fn name(&self, of: NodeId) -> String {
        let found = self.members.iter().find(|member| member.node == of);
        found.map_or_else(|| of.short(), |member| member.name.clone())
    }

    fn address(&self, of: NodeId) -> anyhow::Result<SocketAddr> {
        let found = self.members.iter().find(|member| member.node == of);
        let address = found.map(|member| member.address);
        address.ok_or_else(|| anyhow::anyhow!("it is not a member"))
    }

    fn failure_of(&self, of: NodeId, error: &anyhow::Error) -> ComparisonFailure {
        ComparisonFailure(format!("{}: {error:#}", self.name(of)))
    }

    /// An answer that doesn't fit the question.
    pub fn unexpected_answer(&self, of: NodeId) -> ComparisonFailure {
        let name = self.name(of);
        ComparisonFailure(format!(
            "{name} sent an unexpected answer; do both run the same version? pgaa-agent node list"
        ))
    }

    /// Asks one of them to compare.
    pub async fn compare(
        &self,
        of: NodeId,
        table: &str,
        request: TableCompareRequest,
    ) -> Result<CompareAnswer, ComparisonFailure> {
        let call = async {
            if of == self.node.id() {
                return super::verify::answer_request(self.node, table, request).await;
            }
            let address = self.address(of)?;
            let _slot = self.node.rows.call_slot(of).await;
            Ok(self.node.peers.compare(of, address, table, request).await?)
        };
        call.await.map_err(|error| self.failure_of(of, &error))
    }

    /// Asks one of them about rows that may differ, or to repair them.
    pub async fn check(
        &self,
        of: NodeId,
        table: &str,
        request: RowCheckRequest,
    ) -> Result<CheckAnswer, ComparisonFailure> {
        let call = async {
            if of == self.node.id() {
                return super::check::answer_request(self.node, table, request).await;
            }
            let address = self.address(of)?;
            // A repair that has a slot may ask for parts.
            let _slot = if matches!(request, RowCheckRequest::Part(..)) {
                None
            } else {
                self.node.rows.call_slot(of).await
            };
            Ok(self
                .node
                .peers
                .check_rows(of, address, table, request)
                .await?)
        };
        let began = self.node.clocks.mono();
        let answer = call.await;
        if self.node.clocks.mono().since(began) > SLOW_ANSWER {
            self.is_congested.store(true, Ordering::Relaxed);
        }
        answer.map_err(|error| self.failure_of(of, &error))
    }

    /// Have the members been slow to answer since the last call?
    pub fn take_congestion(&self) -> bool {
        self.is_congested.swap(false, Ordering::Relaxed)
    }

    async fn write_heartbeats(&self) -> Result<BTreeMap<NodeId, u64>, ComparisonFailure> {
        let beat = async |of: NodeId| {
            let CompareAnswer::Beat(number) =
                self.compare(of, "", TableCompareRequest::Beat).await?
            else {
                return Err(self.unexpected_answer(of));
            };
            Ok((of, number))
        };
        let beats = self.members.iter().map(|member| beat(member.node));
        Ok(try_join_all(beats).await?.into_iter().collect())
    }

    /// The first member, whose heartbeat it lacks, and the last one that it has.
    async fn first_lacking(
        &self,
        beats: &BTreeMap<NodeId, u64>,
    ) -> Result<Option<(NodeId, NodeId, Option<u64>)>, ComparisonFailure> {
        let call = |member: &Member| self.compare(member.node, "", TableCompareRequest::Heartbeats);
        let answers = try_join_all(self.members.iter().map(call)).await?;
        for (member, answer) in self.members.iter().zip(answers) {
            let CompareAnswer::Heartbeats(arrived) = answer else {
                return Err(self.unexpected_answer(member.node));
            };
            let late = |(node, number): &(&NodeId, &u64)| {
                arrived.get(*node).is_none_or(|have| have < *number)
            };
            if let Some((from, _)) = beats.iter().find(late) {
                return Ok(Some((member.node, *from, arrived.get(from).copied())));
            }
        }
        Ok(None)
    }

    /// Returns when everything that was committed on any of them before the call has arrived on
    /// all of them. Concurrent calls share one fence.
    pub async fn fence(&self) -> Result<(), ComparisonFailure> {
        let too_early = self.fences_begun.load(Ordering::SeqCst);
        let mut passed = self.fence_passed.lock().await;
        if *passed <= too_early {
            let number = self.fences_begun.fetch_add(1, Ordering::SeqCst) + 1;
            self.pass_fence().await?;
            *passed = number;
        }
        Ok(())
    }

    async fn pass_fence(&self) -> Result<(), ComparisonFailure> {
        let beats = self.write_heartbeats().await?;
        let mut silence = pgaa_core::deadline::Silence::default();
        while let Some(mark @ (at, from, _)) = self.first_lacking(&beats).await? {
            if silence.observe(mark, false, self.node.clocks.mono()) > FENCE_MAX {
                return Err(ComparisonFailure(format!(
                    "changes of {} need more than {} s to reach {}, so rows that differ can't be \
                     distinguished from late ones; see pgaa-agent topology",
                    self.name(from),
                    FENCE_MAX.as_secs(),
                    self.name(at)
                )));
            }
            if Participants::gather(self.node)
                .0
                .silent
                .iter()
                .any(|silent| beats.contains_key(silent))
            {
                return Err(ComparisonFailure(
                    "a member has stopped answering; see pgaa-agent node list".to_owned(),
                ));
            }
            sleep(FENCE_POLL).await;
        }
        Ok(())
    }
}
