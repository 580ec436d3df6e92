//! Coverage: the moments that are certain to be restorable, and which of them have the commits of all nodes.
//!
//! A restore yields what the owner had applied at that moment. While the owner lacked a node's changes, that is less than the
//! mesh had committed: such a span is *partial*. Only the owner knows these spans and the last commit in its WAL, so it stores
//! both in the repository.

use super::repository::{Gap, RestoreWindow, StanzaContents, gaps_between, restore_windows};
use crate::ids::NodeId;
use crate::time::Wall;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node whose newest heartbeat here is older counts as missing, milliseconds.
pub const LAG_MS_MAX: i64 = 10_000;

/// The end of a span that still lasts.
const OPEN: Wall = Wall(i64::MAX);

/// How many past spans are kept apart. Beyond that the closest are merged.
const SPANS_MAX: usize = 16;

/// pgBackRest rounds a backup's end down to a second.
const ROUNDING_MS: i64 = 1_000;

/// How often an owner without `archive_timeout` is assumed to archive.
const IRREGULAR_PERIOD: Duration = Duration::from_secs(300);

/// The interval at which a healthy owner archives.
#[must_use]
pub fn archive_period(archive_timeout_s: u32) -> Duration {
    match archive_timeout_s {
        0 => IRREGULAR_PERIOD,
        seconds => Duration::from_secs(seconds.into()),
    }
}

/// The moments that an owner guarantees for its stanza.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The archived WAL has a commit after this moment.
    pub until: Wall,
    /// When the owner lacked changes of some node.
    #[serde(default)]
    pub partial: Vec<Gap>,
    /// How often the owner archives, if it does so regularly. Releases up to 0.3.0 don't store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_timeout_s: Option<u32>,
    /// Where the mesh has continued its backups, in words. An owner that archives here again removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<String>,
}

impl Coverage {
    /// Did the owner lack changes at this moment?
    #[must_use]
    pub fn is_partial(&self, at: Wall) -> bool {
        self.partial.iter().any(|it| it.from < at && at < it.until)
    }
}

/// When this node has lacked the changes of others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LagSpans {
    open: BTreeMap<NodeId, Wall>,
    closed: Vec<Gap>,
}

impl LagSpans {
    /// `missing` has the members whose changes are overdue, each with the time of the last that has arrived. A removed node's
    /// span is dropped: the mesh lacks those changes too.
    pub fn note_missing(
        &mut self,
        now: Wall,
        members: &BTreeSet<NodeId>,
        missing: &BTreeMap<NodeId, Wall>,
    ) {
        for (node, from) in std::mem::take(&mut self.open) {
            if missing.contains_key(&node) {
                self.open.insert(node, from);
            } else if members.contains(&node) && now.0.saturating_sub(from.0) > LAG_MS_MAX {
                self.closed.push(Gap { from, until: now });
            }
        }
        for (node, from) in missing {
            self.open.entry(*node).or_insert(*from);
        }
        self.closed.sort_by_key(|span| span.from);
        while self.merge_closest() {}
    }

    /// Merges two spans that overlap, or the closest two of too many. Returns whether it has.
    fn merge_closest(&mut self) -> bool {
        let pairs = self.closed.iter().zip(self.closed.iter().skip(1));
        let distances = pairs.map(|(first, next)| next.from.0.saturating_sub(first.until.0));
        let closest = distances.zip(0..).min();
        let Some((_, index)) = closest.filter(|(ms, _)| *ms <= 0 || self.closed.len() > SPANS_MAX)
        else {
            return false;
        };
        let next = self.closed.remove(index + 1);
        if let Some(first) = self.closed.get_mut(index) {
            first.until = first.until.max(next.until);
        }
        true
    }

    /// All spans. One that still lasts ends at the end of time, so that the announcement doesn't change meanwhile.
    #[must_use]
    pub fn spans(&self) -> Vec<Gap> {
        let open = self.open.values().min().map(|from| Gap {
            from: *from,
            until: OPEN,
        });
        self.closed.iter().copied().chain(open).collect()
    }
}

/// The time spans that operators see, sorted by their start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restorable {
    /// Every moment can be restored, with the commits of all nodes.
    pub windows: Vec<RestoreWindow>,
    /// Every moment can be restored, but may lack the commits of some node.
    #[serde(default)]
    pub partial: Vec<RestoreWindow>,
    /// Nothing can be restored.
    pub gaps: Vec<Gap>,
}

impl Restorable {
    /// Combines the guarantees of one mesh's stanzas.
    #[must_use]
    pub fn of(stanzas: &[StanzaContents]) -> Restorable {
        let mut found = Restorable::default();
        let mut all = Vec::new();
        for contents in stanzas {
            let confirmed = StanzaContents {
                archived_at: contents.coverage.as_ref().map(|it| it.until),
                ..contents.clone()
            };
            // Heartbeats commit during a backup, so its own WAL reaches beyond its start.
            let started = contents.backups.last().map(|it| it.started_at);
            let end = confirmed.archived_at.max(started).unwrap_or_default();
            let lagged = contents.coverage.as_ref().map(|it| it.partial.clone());
            for window in restore_windows(&[confirmed]) {
                let from = Wall(window.from.0.saturating_add(ROUNDING_MS));
                found.split(
                    &window,
                    (from, window.until.min(end)),
                    lagged.clone().unwrap_or_default(),
                );
                all.push(window);
            }
        }
        found.gaps = gaps_between(&all);
        found.windows.sort_by_key(|it| it.from);
        found.partial.sort_by_key(|it| it.from);
        found
    }

    /// Adds the moments from `from` to `end` of a window.
    fn split(
        &mut self,
        window: &RestoreWindow,
        (mut from, end): (Wall, Wall),
        mut lagged: Vec<Gap>,
    ) {
        let part = |from: Wall, until: Wall| {
            (from < until).then(|| RestoreWindow {
                from,
                until,
                ..window.clone()
            })
        };
        lagged.sort_by_key(|span| span.from);
        for span in lagged {
            self.windows.extend(part(from, span.from.min(end)));
            self.partial
                .extend(part(span.from.max(from), span.until.min(end)));
            from = from.max(span.until);
        }
        self.windows.extend(part(from, end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::repository::tests::{backup, spans, stanza};
    use uuid::Uuid;

    const B: NodeId = NodeId(Uuid::from_u128(2));

    fn span(from: i64, until: i64) -> Gap {
        Gap {
            from: Wall(from),
            until: Wall(until),
        }
    }

    #[test]
    fn a_window_has_only_confirmed_moments_with_the_commits_of_all_nodes() {
        let mut contents = stanza(1, vec![backup(8_000, 10_000, None)], Some(99_000));
        assert_eq!(Restorable::of(&[contents.clone()]), Restorable::default());
        contents.coverage = Some(Coverage {
            archive_timeout_s: None,
            moved_to: None,
            until: Wall(90_000),
            partial: vec![span(0, 5_000), span(20_000, 40_000), span(70_000, OPEN.0)],
        });
        let found = Restorable::of(&[contents]);
        assert_eq!(spans(&found.windows), [(11_000, 20_000), (40_000, 70_000)]);
        assert_eq!(spans(&found.partial), [(20_000, 40_000), (70_000, 90_000)]);
        assert_eq!(found.gaps, []);
    }

    #[test]
    fn a_span_ends_with_the_nodes_return_and_vanishes_with_its_removal() {
        let mut lag = LagSpans::default();
        lag.note_missing(Wall(20_000), &[B].into(), &[(B, Wall(5_000))].into());
        lag.note_missing(Wall(30_000), &[B].into(), &[(B, Wall(9_000))].into());
        assert_eq!(lag.spans(), [span(5_000, OPEN.0)]);
        let mut removed = lag.clone();
        removed.note_missing(Wall(40_000), &[].into(), &[].into());
        assert_eq!(removed.spans(), []);
        lag.note_missing(Wall(40_000), &[B].into(), &[].into());
        assert_eq!(lag.spans(), [span(5_000, 40_000)]);
    }

    #[test]
    fn many_spans_are_merged_and_none_is_forgotten() {
        let mut lag = LagSpans::default();
        let starts = (1..100).map(|number| number * number * 100_000);
        for from in starts.clone() {
            lag.note_missing(Wall(from + 11_000), &[B].into(), &[(B, Wall(from))].into());
            lag.note_missing(Wall(from + 12_000), &[B].into(), &[].into());
        }
        let coverage = Coverage {
            archive_timeout_s: None,
            moved_to: None,
            until: OPEN,
            partial: lag.spans(),
        };
        assert_eq!(coverage.partial.len(), SPANS_MAX);
        assert!(
            starts
                .into_iter()
                .all(|from| coverage.is_partial(Wall(from + 1)))
        );
    }
}
