//! Exempts a minority that is much slower than the others from flow control: see `docs/design/flow-control.md`.

use super::flow::FlowReading;
use crate::cluster::roster::Roster;
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::NodeId;
use crate::quorum::is_majority;
use std::collections::{BTreeMap, BTreeSet};

/// All times are counts of readings, of which there is one a second. A subscriber is exempted after it has limited the writers for this long.
const LIMITING_MIN: u32 = 2;

/// It counts again when it has kept up for this long.
const CURRENT_MIN: u32 = 5;

/// The pause after an exemption that has gained little.
const RETRY: u32 = 300;

#[derive(Debug, Clone, Copy)]
struct Straggler {
    /// The commits between two readings while it limited them.
    commits: u64,
    current_for: u32,
}

/// The exempted subscribers of one provider.
#[derive(Debug, Default)]
pub struct Stragglers {
    exempt: BTreeMap<String, Straggler>,
    limited_for: u32,
    paused_for: u32,
}

impl Stragglers {
    /// Does this subscriber delay no commit?
    #[must_use]
    pub fn contains(&self, subscription: &str) -> bool {
        self.exempt.contains_key(subscription)
    }

    /// `suffice` tells whether these subscribers are enough for a majority and for the copies.
    pub fn note_reading(
        &mut self,
        before: &FlowReading,
        after: &FlowReading,
        suffice: impl Fn(&BTreeSet<&str>) -> bool,
    ) {
        let is_current = |name: &str| after.applied.get(name).is_some_and(|it| *it >= before.wal);
        let commits = before
            .totals
            .zip(after.totals)
            .map_or(0, |(old, new)| new.0.saturating_sub(old.0));
        let limiting = after.limiting.as_ref().map(|(name, _)| name.as_str());
        self.limited_for = limiting.map_or(0, |_| self.limited_for.saturating_add(1));
        self.paused_for = self.paused_for.saturating_sub(1);
        self.exempt.retain(|name, it| {
            it.current_for = if is_current(name) {
                it.current_for + 1
            } else {
                0
            };
            it.current_for < CURRENT_MIN && after.applied.contains_key(name)
        });
        let mut others: BTreeSet<&str> = after
            .applied
            .keys()
            .map(String::as_str)
            .filter(|it| !self.contains(it))
            .collect();
        if !suffice(&others) {
            self.exempt.clear();
        }
        let Some(limiting) =
            limiting.filter(|_| self.limited_for >= LIMITING_MIN && self.paused_for == 0)
        else {
            return;
        };
        others.retain(|it| *it != limiting && is_current(it));
        if suffice(&others) {
            self.exempt.insert(
                limiting.to_owned(),
                Straggler {
                    commits,
                    current_for: 0,
                },
            );
            self.limited_for = 0;
        } else if self.exempt.values().any(|it| commits < it.commits * 2) {
            // The others are hardly faster, so the whole mesh is overloaded.
            self.exempt.clear();
            self.paused_for = RETRY;
        }
    }
}

/// The provider's finding, by which the member also learns of it.
#[must_use]
pub fn straggler_finding(name: &str) -> Finding {
    Finding {
        severity: Health::Degraded,
        code: FindingCode::MemberLeftBehind.into(),
        text: format!(
            "{name} applies changes much more slowly than the others. It delays no commits, and falls behind"
        ),
        command: format!(
            "on {name}: check the processors, the disk and replica triggers. To slow the writers instead, set durability.max_lag_s"
        ),
        subject: Subject::peers([name]),
    }
}

/// Should this node leave the load balancers? Different providers may name different members, but a majority has to stay.
#[must_use]
pub fn is_left_behind(roster: &Roster, me: NodeId, answering: &BTreeSet<NodeId>) -> bool {
    let findings = roster
        .records
        .values()
        .filter(|it| it.node == me || answering.contains(&it.node))
        .flat_map(|it| &it.findings);
    let named: BTreeSet<&String> = findings
        .filter(|it| it.code.known() == Some(FindingCode::MemberLeftBehind))
        .flat_map(|it| &it.subject.peers)
        .collect();
    named.contains(&roster.name_of(me))
        && is_majority(
            roster.records.len().saturating_sub(named.len()),
            roster.records.len(),
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether "c" is exempt after some seconds in which these are behind, and the first of them limits the commits.
    fn run(stragglers: &mut Stragglers, behind: &[&str], commits: u64) -> bool {
        let before = FlowReading {
            wal: 1,
            totals: Some((0, 0)),
            ..FlowReading::default()
        };
        for _ in 0..CURRENT_MIN {
            let after = FlowReading {
                applied: ["b", "c"]
                    .map(|it| (it.to_owned(), u64::from(!behind.contains(&it))))
                    .into(),
                limiting: behind
                    .iter()
                    .find(|it| !stragglers.contains(it))
                    .map(|it| ((*it).to_owned(), 0)),
                totals: Some((commits, 0)),
                ..FlowReading::default()
            };
            stragglers.note_reading(&before, &after, |others| !others.is_empty());
        }
        stragglers.contains("c")
    }

    #[test]
    fn only_a_much_slower_minority_stays_exempt() {
        let stragglers = &mut Stragglers::default();
        assert!(!run(stragglers, &["c", "b"], 100));
        assert!(run(stragglers, &["c"], 100));
        assert!(run(stragglers, &["c", "b"], 1000));
        assert!(!run(stragglers, &[], 10), "it has caught up");
        assert!(run(stragglers, &["c"], 100));
        assert!(!run(stragglers, &["c", "b"], 120));
        assert!(!run(stragglers, &["c"], 100), "not again so soon");
    }
}
