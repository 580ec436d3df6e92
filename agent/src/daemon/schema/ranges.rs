//! Gives this node another range of a sequence's values before its own one comes to an end, and reports ranges that overlap.

use crate::config::WriteMode;
use crate::daemon::state::agent::AgentState;
use crate::daemon::state::context::SchemaContext;
use crate::daemon::state::periodic::Job;
use crate::events::EventKind;
use crate::postgres::SequenceCheck;
use crate::restore::found::RestoreRecord;
use pgaa_core::finding::{Finding, FindingCode, Health, Subject};
use pgaa_core::observed::SequenceFacts;
use pgaa_core::text::abbreviate_names;
use pgaa_core::time::Mono;
use std::collections::BTreeSet;
use std::time::Duration;

const JOB: Job = Job::every("giving sequences further values", Duration::from_secs(2));

/// The interval between two checks of all sequences. A range that moves is reported sooner, so an overlap in two checks
/// is real.
const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// The maximum number of listed sequences.
const NAMED_MAX: usize = 3;

pub(super) async fn run(node: &SchemaContext) {
    let (mut runner, mut checks) = (JOB.runner(node), Checks::default());
    let mut is_first_done = false;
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
        let mut outcome = checks.run_if_due(node, is_idle).await;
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
    async fn run_if_due(&mut self, node: &SchemaContext, is_idle: bool) -> anyhow::Result<()> {
        self.is_settled &= is_idle;
        let began = node.clocks.mono();
        if self.is_settled || self.due.is_some_and(|due| began < due) {
            return Ok(());
        }
        let found = node.postgres.ddl.check_sequences(&self.last).await;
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
        Ok(())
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
    let records = node
        .cluster
        .roster()
        .into_iter()
        .flat_map(|roster| roster.records.into_values());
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
