//! Defers features while members run an agent that replicates no schema changes and roles.
//!
//! Such a member lacks our replicated tables, and a row of one of them would stop its stream. Must not know how a
//! database is migrated.

use crate::cluster::lifecycle::Stage;
use crate::cluster::versions::{SHARED_FORMAT, outdated_members};
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::plan::Inputs;

fn is_awaited(inputs: &Inputs<'_>) -> bool {
    let postgres = inputs.observed.postgres.known();
    postgres.is_some_and(|facts| facts.awaits_upgrade)
}

/// Does this node still wait, although no member is outdated any more?
#[must_use]
pub fn can_finish(inputs: &Inputs<'_>) -> bool {
    let members = inputs
        .roster
        .filter(|_| inputs.lifecycle.stage != Stage::Left);
    is_awaited(inputs)
        && members
            .is_none_or(|roster| outdated_members(roster, inputs.me, SHARED_FORMAT).is_empty())
}

/// Names the members that this node waits for.
#[must_use]
pub fn upgrade_finding(inputs: &Inputs<'_>) -> Option<Finding> {
    let names = outdated_members(
        inputs.roster.filter(|_| is_awaited(inputs))?,
        inputs.me,
        SHARED_FORMAT,
    )
    .join(", ");
    (!names.is_empty()).then(|| Finding {
        severity: Health::Degraded,
        code: FindingCode::UpgradePending.into(),
        text: format!(
            "schema changes, roles and joins wait until pgaa-agent is upgraded on {names}"
        ),
        command: format!("apt install ./pgaa-agent_*.deb, on {names}"),
        subject: Subject::default(),
    })
}
