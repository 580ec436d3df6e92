//! Reports on the schema lease, and the operator's decisions about it.

use super::lease::replicates_schema;
use crate::cluster::membership;
use crate::rows::set_aside;
use crate::state::context::SchemaContext;
use crate::state::schema_votes::{voting_members, waived_members};
use anyhow::{Context, bail};
use pgaa_base::events::EventKind;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::finding::{Finding, FindingCode, Health, Subject};
use pgaa_core::ids::NodeId;
use pgaa_core::quorum::majority_of;
use pgaa_core::schema::lease::client::LeaseObstacle;
use pgaa_network::control::ActOutcome;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a node does without a member that its operator has named.
const ALLOWED: Duration = Duration::from_secs(600);

/// A lease that lasts longer is shown.
const LONG: Duration = Duration::from_secs(30);

/// Lets this node change the schema without a member that is down.
pub fn allow_without(node: &SchemaContext, wanted: &str) -> anyhow::Result<ActOutcome> {
    let roster = node.cluster.roster();
    let roster = roster.context("this node is in no cluster")?;
    let target = membership::find_member(&roster, wanted)?;
    let name = roster.name_of(target);
    if target == node.id() {
        bail!("{name} is this node itself: name the one that is down");
    }
    let now = node.clocks.mono();
    if node.cluster.reach(now).get(&target) == Some(&Reach::Up) {
        bail!("{name} answers, so schema changes don't need this permission: pgaa-agent status");
    }
    node.schema.votes.allow_without(target, now.plus(ALLOWED));
    let text = format!(
        "for ten minutes this node can change the schema without {name}. Make sure that no one does the \
         same there"
    );
    node.record_event(EventKind::SchemaWithout, text.clone());
    let left = missing_majority(node).map(|obstacle| in_words(&obstacle, &roster));
    let left = left.map_or_else(String::new, |left| format!("\nNot enough yet: {left}"));
    Ok(ActOutcome::done(format!("{text}.{left}")))
}

/// The members that don't answer, where those that do are no majority.
pub(super) fn missing_majority(node: &SchemaContext) -> Option<LeaseObstacle> {
    let reach = node.cluster.reach(node.clocks.mono());
    let without = waived_members(node);
    let mut counted = voting_members(node);
    counted.insert(node.id());
    counted.retain(|member| !without.contains(member));
    let down = |member: &&NodeId| reach.get(member) == Some(&Reach::Down);
    let missing: BTreeSet<NodeId> = counted.iter().filter(down).copied().collect();
    let (of, needed) = (counted.len(), majority_of(counted.len()));
    (of - missing.len() < needed).then_some(LeaseObstacle::Missing {
        missing,
        needed,
        of,
    })
}

/// The findings for `status`.
#[must_use]
pub fn schema_findings(node: &SchemaContext) -> Vec<Finding> {
    let Some(roster) = node.cluster.roster() else {
        return Vec::new();
    };
    if !replicates_schema(node.cluster.lifecycle().stage) {
        return Vec::new();
    }
    let finding = |severity, code: FindingCode, text: String, command: &str| Finding {
        severity,
        code: code.into(),
        text,
        command: command.to_owned(),
        subject: Subject::default(),
    };
    let indexes = node.schema.index_work();
    let failed = indexes.problems.iter().map(|problem| {
        let text = super::indexes::in_words(problem);
        let help = format!(
            "correct the rows that the error names; the agent retries. Or copy this node from the author: \
             pgaa-agent node reinit {}",
            node.settings.node.name.as_str()
        );
        finding(Health::Degraded, FindingCode::StatementFailed, text, &help)
    });
    let progress = indexes.progress.iter().map(|progress| {
        let text = format!("creating an index that another node has created: {progress}");
        finding(
            Health::Ok,
            FindingCode::IndexProgress,
            text,
            "pgaa-agent schema log",
        )
    });
    let mut findings: Vec<Finding> = failed.chain(progress).collect();
    findings.extend(set_aside::set_aside_findings(&node.for_rows));
    findings.extend(node.schema.partition_findings());
    findings.extend(super::views::view_findings(node));
    findings.extend(super::structure::difference_finding(node));
    findings.extend(super::ranges::overlap_finding(node));
    if let Some(obstacle) = missing_majority(node) {
        let text = format!("the schema can't change: {}", in_words(&obstacle, &roster));
        findings.push(finding(
            Health::Degraded,
            FindingCode::SchemaRefused,
            text,
            "pgaa-agent node list",
        ));
    }
    if let Some(obstacle) = node.schema.votes.obstacle.borrow().as_ref() {
        let text = format!(
            "a schema change on this node waits: {}",
            in_words(obstacle, &roster)
        );
        findings.push(finding(
            Health::Ok,
            FindingCode::SchemaQueued,
            text,
            "pgaa-agent schema log",
        ));
    }
    if let Some((holder, time)) = node.schema.votes.current_grant(node.clocks.mono())
        && time >= LONG
    {
        let users = node.schema.votes.users();
        let by = if users.is_empty() {
            String::new()
        } else {
            format!(" by {}", users.join(", "))
        };
        let text = format!(
            "the schema is being changed on {}{by}, for {} s so far, and no other node can change it",
            roster.name_of(holder),
            time.as_secs()
        );
        findings.push(finding(
            Health::Ok,
            FindingCode::SchemaLease,
            text,
            "pgaa-agent status, there",
        ));
    }
    findings
}

/// Why the lease does not come, with the next step.
#[must_use]
pub fn in_words(obstacle: &LeaseObstacle, roster: &Roster) -> String {
    match obstacle {
        LeaseObstacle::Joins(joiner) => {
            let record = roster.records.get(joiner);
            let phase = record.and_then(|record| record.phase);
            let phase = match (phase, record.and_then(|record| record.copied_percent)) {
                (Some(phase), Some(percent)) => format!(" ({}, {percent} % copied)", phase.label()),
                (Some(phase), None) => format!(" ({})", phase.label()),
                (None, _) => String::new(),
            };
            format!(
                "{} is joining the mesh{phase}; wait until it is ready: pgaa-agent node list",
                roster.name_of(*joiner)
            )
        }
        LeaseObstacle::Held(holder) => format!(
            "the schema is being changed on {}; wait until the transaction there has ended",
            roster.name_of(*holder)
        ),
        LeaseObstacle::Missing {
            missing,
            needed,
            of,
        } => {
            let names: Vec<String> = missing.iter().map(|node| roster.name_of(*node)).collect();
            format!(
                "{needed} of {of} members must agree, and {} can't be reached; start them, or, if they \
                 are down for long: pgaa-agent schema allow-without {}",
                names.join(", "),
                names.first().map_or("", String::as_str)
            )
        }
        LeaseObstacle::Unsent(author) => {
            let name = roster.name_of(*author);
            format!(
                "{name} can't be reached, and may have committed a schema change that no other node has; start it, \
                 remove it, or risk its resynchronisation: pgaa-agent schema allow-without {name}"
            )
        }
        LeaseObstacle::Behind(author) => {
            let name = roster.name_of(*author);
            format!(
                "the last schema changes of {name} have not arrived here yet: pgaa-agent topology"
            )
        }
    }
}
