//! Which WAL must be decoded for this node's own deletes, and which can be skipped: see `docs/design/row-check.md`.
//!
//! Must not know how deletes are counted or read.

use crate::ids::{Lsn, NodeId, pglogical_node_name};
use crate::roster::Roster;
use crate::time::Mono;
use std::collections::BTreeMap;
use std::time::Duration;

/// PostgreSQL's counters may be so much late (`PGSTAT_IDLE_INTERVAL` and some reserve): what was
/// written before, with nothing counted since, holds no delete.
const COUNTED_WITHIN: Duration = Duration::from_secs(15);

/// What is counted already may be on disk only so much later (three times `wal_writer_delay`, where
/// commits don't wait for the disk, and much reserve).
const WRITTEN_WITHIN: Duration = Duration::from_secs(3);

/// Deletes are read after all if the members' records don't clear them within this time.
const CLEARED_WITHIN: Duration = Duration::from_secs(45);

/// Positions in the WAL of members, by their names in pglogical.
type Positions = BTreeMap<String, Lsn>;

/// What the members' records say about the changes that they have applied.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MeshProgress {
    /// This node's name in pglogical.
    me: String,
    /// Each member's count of anomalies, and its schema changes; `None` if one doesn't count.
    anomalies: Option<BTreeMap<NodeId, (u64, u64)>>,
    /// How far all other members have applied each one's changes.
    applied: Positions,
    /// Is an edge far behind? PostgreSQL doesn't count changed keys as deletes, and their conflicts may then come much later.
    is_late: bool,
}

impl MeshProgress {
    /// Reads the records.
    #[must_use]
    pub fn of(roster: &Roster, me: NodeId, is_late: bool) -> MeshProgress {
        let members = roster.members();
        let name = |node: NodeId| Some(pglogical_node_name(node, roster.epoch(node)?));
        let anomalies = |node: &NodeId| {
            let record = roster.records.get(node)?;
            Some((*node, (record.anomalies?, record.schema_changes)))
        };
        let least = |provider: &NodeId| {
            let others = members.iter().filter(|member| *member != provider);
            let position = |member| Some(roster.records.get(member)?.edges.get(provider)?.position);
            Some((name(*provider)?, others.map(position).min()??))
        };
        MeshProgress {
            me: name(me).unwrap_or_default(),
            anomalies: members.iter().map(anomalies).collect(),
            applied: members.iter().filter_map(least).collect(),
            is_late,
        }
    }

    fn has_applied(&self, needed: &Positions) -> bool {
        needed
            .iter()
            .all(|(name, position)| self.applied.get(name) >= Some(position))
    }
}

/// A position of the WAL up to which it may be skipped later.
#[derive(Debug)]
struct Mark {
    at: Mono,
    end: Lsn,
    /// All that this node had committed or applied then.
    had: Positions,
}

/// Follows the server's counters.
#[derive(Debug, Default)]
pub struct DeleteWatch {
    /// Deletes that are always read, with a digest of the tables' files; and all other deletes.
    counted: Option<((i64, i64), i64)>,
    /// When each of the two last changed, until the WAL that can hold that is read or skipped.
    must_read: Option<Mono>,
    may_skip: Option<Mono>,
    anomalies: Option<BTreeMap<NodeId, (u64, u64)>>,
    /// Deletes before this position may have raced with something.
    raced_until: Lsn,
    mark: Option<Mark>,
}

impl DeleteWatch {
    /// Notes the counters, and returns whether the WAL from `read` to `end` must be decoded now. They must have been read
    /// before `end`.
    pub fn must_decode(
        &mut self,
        now: Mono,
        counted: ((i64, i64), i64),
        (read, end): (Lsn, Lsn),
        mesh: &MeshProgress,
    ) -> bool {
        let before = self.counted.replace(counted);
        if before.map(|it| it.0) != Some(counted.0) {
            self.must_read = Some(now);
        }
        if before.map(|it| it.1) != Some(counted.1) || mesh.is_late {
            self.may_skip = Some(now);
        }
        if mesh.anomalies.is_none() || mesh.anomalies != self.anomalies {
            self.anomalies.clone_from(&mesh.anomalies);
            self.raced_until = end;
        }
        let is_overdue = self
            .mark
            .as_ref()
            .is_some_and(|mark| now.since(mark.at) > CLEARED_WITHIN);
        if read < self.raced_until || is_overdue {
            self.must_read = self.must_read.max(self.may_skip.take());
        }
        if self.must_read.is_some() {
            self.mark = None;
        }
        self.must_read.is_some()
    }

    /// All WAL was decoded that was on disk then.
    pub fn note_decoded(&mut self, begun: Mono) {
        let is_later = |counted: &Mono| begun.since(*counted) < WRITTEN_WITHIN;
        (self.must_read, self.may_skip) = (
            self.must_read.filter(is_later),
            self.may_skip.filter(is_later),
        );
    }

    /// While nothing must be decoded: up to where the WAL can be skipped now.
    pub fn skip(&mut self, now: Mono, mesh: &MeshProgress) -> Option<Lsn> {
        let is_clear = |mark: &mut Mark| {
            now.since(mark.at) >= COUNTED_WITHIN
                && (self.may_skip.is_none() || mesh.has_applied(&mark.had))
        };
        let mark = self.mark.take_if(is_clear)?;
        self.note_decoded(mark.at);
        Some(mark.end)
    }

    /// Is [`DeleteWatch::set_mark`] due?
    #[must_use]
    pub fn needs_mark(&self) -> bool {
        self.mark.is_none()
    }

    /// `applied` must have been read after `end`.
    pub fn set_mark(&mut self, now: Mono, end: Lsn, mut applied: Positions, mesh: &MeshProgress) {
        applied.insert(mesh.me.clone(), end);
        self.mark = Some(Mark {
            at: now,
            end,
            had: applied,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    /// All members have this node's changes up to `own`, and another one's up to `other`.
    fn mesh(anomalies: u64, own: u64, other: u64) -> MeshProgress {
        MeshProgress {
            me: "a".into(),
            anomalies: Some([(NodeId(Uuid::nil()), (anomalies, 0))].into()),
            applied: [("a".into(), Lsn(own)), ("b".into(), Lsn(other))].into(),
            is_late: false,
        }
    }

    const WAL: (Lsn, Lsn) = (Lsn(100), Lsn(200));

    /// It has decoded up to 100, and at 10 s found deletes up to 200, with the other node's changes up to 50.
    fn pending() -> DeleteWatch {
        let (mut watch, quiet) = (DeleteWatch::default(), mesh(0, 100, 0));
        assert!(watch.must_decode(Mono(0), ((0, 0), 0), (Lsn(0), Lsn(100)), &quiet));
        watch.note_decoded(Mono(5_000));
        assert!(!watch.must_decode(Mono(10_000), ((0, 0), 9), WAL, &quiet));
        watch.set_mark(
            Mono(10_000),
            Lsn(200),
            [("b".into(), Lsn(50))].into(),
            &quiet,
        );
        watch
    }

    #[test]
    fn deletes_are_skipped_when_all_members_have_all_that_their_node_had() {
        assert_eq!(
            pending().skip(Mono(25_000), &mesh(0, 200, 50)),
            Some(Lsn(200))
        );
        assert_eq!(pending().skip(Mono(24_000), &mesh(0, 200, 50)), None);
        assert_eq!(pending().skip(Mono(25_000), &mesh(0, 199, 50)), None);
        assert_eq!(pending().skip(Mono(25_000), &mesh(0, 200, 49)), None);
    }

    #[test]
    fn deletes_are_decoded_after_an_anomaly_or_a_long_wait() {
        let uncounted = MeshProgress {
            anomalies: None,
            ..mesh(0, 200, 50)
        };
        assert!(!pending().must_decode(Mono(55_000), ((0, 0), 9), WAL, &mesh(0, 0, 0)));
        assert!(pending().must_decode(Mono(56_000), ((0, 0), 9), WAL, &mesh(0, 0, 0)));
        assert!(pending().must_decode(Mono(12_000), ((0, 0), 9), WAL, &mesh(1, 200, 50)));
        assert!(pending().must_decode(Mono(12_000), ((0, 0), 9), WAL, &uncounted));
        assert!(pending().must_decode(Mono(12_000), ((1, 0), 9), WAL, &mesh(0, 200, 50)));
    }

    #[test]
    fn while_an_edge_is_late_any_wal_may_hold_a_changed_key() {
        let (mut watch, behind) = (pending(), mesh(0, 100, 0));
        watch.note_decoded(Mono(14_000));
        assert!(!watch.must_decode(
            Mono(15_000),
            ((0, 0), 9),
            WAL,
            &MeshProgress {
                is_late: true,
                ..behind.clone()
            }
        ));
        assert_eq!(watch.skip(Mono(30_000), &behind), None);
        assert!(watch.must_decode(Mono(32_000), ((0, 0), 9), WAL, &mesh(1, 200, 50)));
    }

    #[test]
    fn an_anomaly_also_counts_for_deletes_that_are_counted_late() {
        let mut watch = pending();
        watch.note_decoded(Mono(20_000));
        assert!(!watch.must_decode(Mono(21_000), ((0, 0), 9), WAL, &mesh(1, 200, 50)));
        assert!(watch.must_decode(Mono(23_000), ((0, 0), 10), WAL, &mesh(1, 200, 50)));
    }

    #[test]
    fn nothing_is_skipped_before_all_was_decoded_that_was_counted() {
        let mut watch = pending();
        let mut decodes_again = |begun| {
            watch.note_decoded(Mono(begun));
            watch.must_decode(Mono(begun), ((1, 0), 9), WAL, &mesh(0, 0, 0))
        };
        assert!(decodes_again(11_000));
        // It may not have been on disk yet.
        assert!(decodes_again(12_000));
        assert!(!decodes_again(60_000));
    }
}
