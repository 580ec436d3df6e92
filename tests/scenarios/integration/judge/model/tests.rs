//! The model on small histories, without servers.

use super::order::{Claim, Commit, Commits, Read, Receipt};
use super::{Collision, History, Key, Row, Version, Write};

/// Each step is a key, the replaced version and the unique value, which is empty for a delete.
/// Versions and commit times count from 0.
fn history(steps: &[(Key, Option<Version>, &str)]) -> History {
    let writes = steps
        .iter()
        .zip(0_u32..)
        .map(|(&(key, replaced, mail), version)| Write {
            key,
            version,
            node: 0,
            committed_us: version.into(),
            replaced,
            row: (!mail.is_empty()).then(|| Row {
                key,
                version,
                mail: Some(mail.to_owned()),
                ..Row::default()
            }),
        });
    History {
        writes: writes.collect(),
    }
}

fn row(history: &History, version: usize) -> Option<&Row> {
    history.writes[version].row.as_ref()
}

fn lost(loser: Version, removed: bool) -> [Collision; 1] {
    [Collision { loser, removed }]
}

#[test]
fn the_latest_commit_wins_with_its_whole_row() {
    let mut past = history(&[(1, None, "a"), (1, Some(0), ""), (1, Some(0), "b")]);
    assert_eq!(past.flaw(1, row(&past, 2), &[]), None);
    assert_eq!(past.flaw(1, None, &[]), Some("row is missing"));
    assert_eq!(past.flaw(1, row(&past, 0), &[]), Some("older write won"));
    let mut mixed = row(&past, 2).unwrap().clone();
    mixed.body = Some("stale".to_owned());
    assert_eq!(past.flaw(1, Some(&mixed), &[]), Some("mixed versions"));
    past.writes[1].committed_us = 9;
    assert_eq!(past.flaw(1, None, &[]), None);
    assert_eq!(past.flaw(1, row(&past, 2), &[]), Some("deleted row exists"));
}

#[test]
fn the_older_update_of_a_collision_is_undone_and_recorded() {
    let past = history(&[(1, None, "a"), (1, Some(0), "x"), (2, None, "x")]);
    assert_eq!(past.flaw(1, row(&past, 0), &lost(1, false)), None);
    assert_eq!(
        past.flaw(1, row(&past, 0), &[]),
        Some("collision without incident")
    );
    assert_eq!(past.flaw(1, None, &lost(1, true)), Some("needless removal"));
    assert_eq!(past.flaw(2, None, &lost(2, true)), Some("row is missing"));
}

#[test]
fn the_older_insert_of_a_collision_is_removed_and_recorded() {
    let past = history(&[(1, None, "a"), (2, None, "x"), (3, None, "x")]);
    assert_eq!(past.flaw(2, None, &lost(1, true)), None);
    assert_eq!(
        past.flaw(2, None, &lost(1, false)),
        Some("removal without incident")
    );
    assert_eq!(past.flaw(1, None, &lost(0, true)), Some("row is missing"));
}

#[test]
fn a_write_loses_only_to_authors_who_have_not_seen_it() {
    for (second, third, loser) in [
        ("b", (1, Some(1), "c"), None),
        ("b", (1, Some(0), "c"), Some(1)),
        ("b", (1, Some(0), ""), Some(1)),
        ("", (1, Some(0), "c"), Some(1)),
        ("", (1, Some(0), ""), None),
        ("", (1, None, "c"), None),
    ] {
        let past = history(&[(1, None, "a"), (1, Some(0), second), third]);
        let losers: Vec<Version> = past.losers().map(|write| write.version).collect();
        assert_eq!(losers, loser.as_slice(), "{second:?}, {third:?}");
    }
}

/// Transactions that write key 1, each given by the receipts that it saw. Receipts and versions count from 0.
fn commits(saw: &[&[Receipt]]) -> Commits {
    let commits = saw.iter().zip(0_u32..).map(|(saw, receipt)| Commit {
        receipt,
        saw: saw.iter().copied().collect(),
        traced: true,
        claims: vec![Claim::Row(1)],
        versions: vec![(1, Some(receipt))],
        ..Commit::default()
    });
    Commits(commits.collect())
}

#[test]
fn a_read_shows_whole_transactions_with_their_causes() {
    let past = commits(&[&[], &[0], &[0]]);
    let unexplained = "rows that the visible transactions don't explain";
    for (receipts, traces, version, kind) in [
        (&[0, 2][..], &[0, 2][..], 2, None),
        (&[1], &[1], 1, Some("effect without its cause")),
        (&[0, 1], &[0], 1, Some("part of a transaction")),
        (&[0], &[0, 1], 0, Some("part of a transaction")),
        (&[0], &[0, 0], 0, Some("transaction applied twice")),
        (&[0, 1], &[0, 1], 0, Some(unexplained)),
    ] {
        let read = Read {
            receipts: receipts.iter().copied().collect(),
            traces: traces.to_vec(),
            catalog: String::new(),
            versions: Some([version].into()),
            journal: Some(Vec::new()),
        };
        let kinds: Vec<_> = past.anomalies(&read).iter().map(|one| one.kind).collect();
        assert_eq!(kinds, kind.as_slice(), "{read:?}");
    }
}

#[test]
fn writes_are_undisputed_until_two_are_concurrent() {
    let past = commits(&[&[], &[0], &[0, 1], &[0, 1], &[0, 1, 2, 3]]);
    let undisputed: Vec<_> = past.undisputed(1).iter().map(|one| one.receipt).collect();
    assert_eq!(undisputed, [0, 1]);
    assert!(!past.is_settled(Claim::Row(1), &[0, 1, 2, 4].into()));
    assert!(past.is_settled(Claim::Row(2), &[].into()));
}
