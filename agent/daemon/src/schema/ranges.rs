//! Gives this node another range of a sequence's values before its own one comes to an end, and reports ranges that overlap.

use crate::local::providers;
use crate::state::agent::AgentState;
use crate::state::context::SchemaContext;
use crate::state::periodic::Job;
use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use pgaa_backup::restore::found::RestoreRecord;
use pgaa_base::config::WriteMode;
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::deadline::Silence;
use pgaa_core::finding::{Finding, FindingCode, Health, Subject};
use pgaa_core::ids::{Lsn, NodeId, pglogical_node_name};
use pgaa_core::observed::SequenceFacts;
use pgaa_core::text::abbreviate_names;
use pgaa_core::time::Mono;
use pgaa_postgres::{HomeConnection, SequenceCheck};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const JOB: Job = Job::every("giving sequences further values", Duration::from_secs(2));

/// The interval between two checks of all sequences. A range that moves is reported sooner, so an overlap in two checks
/// is real.
const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// How long `sequences fix` waits for a member that doesn't answer or advance, and the interval between its questions.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const CONFIRM_PERIOD: Duration = Duration::from_millis(50);

/// The maximum number of listed sequences.
const NAMED_MAX: usize = 3;

pub(super) async fn run(node: &SchemaContext) {
    let (mut runner, mut checks) = (JOB.runner(node), Checks::default());
    let (mut is_first_done, mut blocks) = (false, super::blocks::BlockUpkeep::default());
    // These have no range left, which `status` reports.
    let mut exhausted = BTreeSet::new();
    loop {
        runner.await_due().await;
        if !is_first_done && let Err(error) = assign_first_ranges(node).await {
            runner.finish(Err(error));
            continue;
        }
        is_first_done = true;
        let is_idle = *node.server.watch_idle().borrow();
        let mut outcome = match checks.run_if_due(node, is_idle).await {
            Ok(has_run) => blocks.run(node, has_run).await,
            Err(error) => Err(error),
        };
        let mut names = nearly_exhausted(node);
        names.extend(std::mem::take(&mut checks.ending));
        for name in &names - &exhausted {
            match node
                .postgres
                .ddl
                .take_next_range(&name, || member_ordinals(node))
                .await
            {
                Ok(true) => {
                    let text = format!(
                        "this node has used most of its values of the sequence {name}, and continues with another range"
                    );
                    node.record_event(EventKind::SequenceRange, text);
                }
                Ok(false) => drop(exhausted.insert(name)),
                Err(error) => outcome = Err(anyhow::Error::new(error).context(name)),
            }
        }
        runner.finish(outcome);
    }
}

/// A container's init scripts have created their sequences before there was a mesh.
async fn assign_first_ranges(node: &SchemaContext) -> anyhow::Result<()> {
    let state_dir = &node.settings.paths.state_dir;
    if !RestoreRecord::read(state_dir)?.is_some_and(|it| it.lacks_ranges) {
        return Ok(());
    }
    if node.settings.writes.mode != WriteMode::Home {
        node.postgres.ddl.fix_sequences(&[], false).await?;
    }
    Ok(RestoreRecord::update(state_dir, |it| {
        it.lacks_ranges = false
    })?)
}

#[derive(Default)]
struct Checks {
    last: SequenceCheck,
    /// The sequences that the last check found near their end, until they are taken.
    ending: Vec<String>,
    due: Option<Mono>,
    /// Nothing can have changed since the last one.
    is_settled: bool,
}

impl Checks {
    /// Returns whether the check was due.
    async fn run_if_due(&mut self, node: &SchemaContext, is_idle: bool) -> anyhow::Result<bool> {
        self.is_settled &= is_idle;
        let began = node.clocks.mono();
        if self.is_settled || self.due.is_some_and(|due| began < due) {
            return Ok(false);
        }
        let found = node.postgres.ddl.check_sequences().await;
        // Thousands of sequences take a while.
        self.due = Some(began.plus(CHECK_PERIOD.max(node.clocks.mono().since(began) * 50)));
        // After a failure the next run checks again.
        let found = found.inspect_err(|_| self.due = None)?;
        let mut lasting = found.overlapping.clone();
        lasting.retain(|name| self.last.overlapping.contains(name));
        node.schema.set_overlapping(lasting);
        self.is_settled = is_idle && found.overlapping.is_empty() && found.ending.is_empty();
        self.ending.clone_from(&found.ending);
        self.last = found;
        Ok(true)
    }
}

/// Succeeds when every other member has applied what this node has done so far, and has a range of each sequence in `names`. An empty
/// `names` stands for all sequences.
pub async fn confirm_ranges(node: &SchemaContext, names: &[String]) -> anyhow::Result<()> {
    let is_member = node.cluster.lifecycle().stage == Stage::Ready;
    let Some(roster) = node.cluster.roster().filter(|_| is_member) else {
        return Ok(());
    };
    let epoch = roster
        .epoch(node.id())
        .context("this node has no database yet")?;
    let provider = &pglogical_node_name(node.id(), epoch);
    let written = node.for_rows.postgres.copier.insert_position().await?;
    node.write_heartbeat().await?;
    // A member that is joining is left out. It takes no writes yet, and derives its ranges from those of its source.
    let joins = |member: &NodeId| {
        roster
            .records
            .get(member)
            .is_none_or(|it| it.state == NodeState::Joining)
    };
    let others = roster
        .members()
        .into_iter()
        .filter(|it| *it != node.id() && !joins(it));
    let confirmations = others.map(|member| {
        let name = roster.name_of(member);
        async move {
            let mut lacking = undivided_on(node, member, (provider, written)).await.with_context(|| {
                format!("{name} may still give the same values as other nodes: repeat the command when it answers and has caught up")
            })?;
            lacking.retain(|it| names.is_empty() || names.contains(it));
            let listed = abbreviate_names(&lacking, lacking.len() as u64, NAMED_MAX);
            ensure!(
                lacking.is_empty(),
                "{name} has no range of {listed}: run pgaa-agent sequences fix there, when it has writes.mode = \"any\""
            );
            Ok(())
        }
    });
    try_join_all(confirmations).await.map(drop)
}

/// The sequences without a range on a member, once it has applied this position of this provider.
async fn undivided_on(
    node: &AgentState,
    member: NodeId,
    (provider, written): (&str, Lsn),
) -> anyhow::Result<Vec<String>> {
    let server = providers::member_server(node, member)?;
    let mut connection = timeout(SILENCE_MAX, HomeConnection::open(&server)).await??;
    let mut silence = Silence::default();
    loop {
        let applied = timeout(SILENCE_MAX, connection.applied_position(provider)).await??;
        if applied >= Some(written) {
            return Ok(timeout(SILENCE_MAX, connection.undivided_sequences()).await??);
        }
        ensure!(
            silence.observe(applied, false, node.clocks.mono()) < SILENCE_MAX,
            "it doesn't apply the changes of this node"
        );
        sleep(CONFIRM_PERIOD).await;
    }
}

/// The finding about overlapping ranges.
pub(super) fn overlap_finding(node: &SchemaContext) -> Option<Finding> {
    let names = node.schema.overlapping();
    (!names.is_empty()).then(|| Finding {
        severity: Health::Critical,
        code: FindingCode::PlainSequence.into(),
        text: format!(
            "two nodes give the same values of {}",
            abbreviate_names(&names, names.len() as u64, NAMED_MAX)
        ),
        command: "pgaa-agent sequences fix".to_owned(),
        subject: Subject::default(),
    })
}

/// The ordinals of the members.
fn member_ordinals(node: &AgentState) -> Vec<i32> {
    let roster = node.cluster.roster();
    let records = roster.iter().flat_map(|roster| roster.records.values());
    records
        .filter_map(|record| Some(record.ordinal?.0.into()))
        .collect()
}

/// Sequences of which few values are left.
fn nearly_exhausted(node: &AgentState) -> BTreeSet<String> {
    let facts = node.server.last_facts();
    let tables = facts.iter().flat_map(|facts| facts.tables.iter());
    let few = |one: &&SequenceFacts| one.left.is_some();
    let sequences = tables.flat_map(|table| &table.plain_sequences).filter(few);
    sequences.map(|one| one.name.clone()).collect()
}
