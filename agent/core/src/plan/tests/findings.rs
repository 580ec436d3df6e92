//! Findings whose causes a real server shows only for a moment, or only after damage.

use super::fixture::{NOW, World, node};
use crate::cluster::record::Catalog;
use crate::finding::Health::{self, Critical, Degraded};
use crate::ids::Lsn;
use crate::observed::{Fact, SequenceFacts, TableFacts};
use crate::time::Mono;
use std::collections::BTreeMap;
use std::time::Duration;

/// Asserts that the fault alone causes this finding.
#[track_caller]
fn assert_finding((severity, code, words): (Health, &str, &str), fault: impl FnOnce(&mut World)) {
    let mut world = World::converged();
    assert_eq!(world.plan().findings, []);
    fault(&mut world);
    let findings = world.plan().findings;
    let found = findings.iter().find(|it| it.code == code);
    assert!(
        found.is_some_and(|it| it.severity == severity && it.text.contains(words)),
        "{findings:#?}"
    );
}

fn table() -> TableFacts {
    TableFacts {
        name: "public.t".to_owned(),
        structure: 1,
        primary_key: true,
        replicated: true,
        plain_sequences: Vec::new(),
        replicable: true,
    }
}

#[test]
fn faults_of_the_server_are_named() {
    assert_finding((Critical, "standby", "must take writes"), |world| {
        world.postgres_mut().in_recovery = true
    });
    assert_finding(
        (Degraded, "layout_unconfirmed", "only at their commit"),
        |world| {
            world.postgres_mut().storage.is_layout_unconfirmed = true;
        },
    );
    assert_finding((Degraded, "wal_disk_unknown", "no such file"), |world| {
        world.observed.wal_disk = Fact::Unknown("no such file".to_owned());
    });
}

#[test]
fn faults_of_the_streams_are_named() {
    assert_finding(
        (Critical, "edge_missing", "no subscription to n2"),
        |world| {
            world
                .postgres_mut()
                .subscriptions
                .retain(|_, it| it.dsn != "dsn 2");
        },
    );
    assert_finding(
        (Critical, "slot_recreated", "n2 lacks the changes"),
        |world| {
            world
                .postgres_mut()
                .slots
                .values_mut()
                .for_each(|it| it.recreated = true);
        },
    );
    assert_finding((Critical, "commits_unsent", "commits of n1"), |world| {
        world.memory.unreached = [2, 3].map(|n| (node(n), (Lsn(1), Mono(0)))).into();
    });
    assert_finding((Degraded, "edge_slow", "from n2 are received"), |world| {
        world.subscription_mut(2).worker = false;
        let receiver = &mut world.subscription_mut(2).order.receiver;
        (receiver.runs, receiver.has_backlog, receiver.unread_bytes) = (true, true, 1 << 20);
        (receiver.silent_for, receiver.received) = (Some(Duration::ZERO), Lsn(9));
    });
    assert_finding(
        (Degraded, "spool_filling", "changes from n3 wait"),
        |world| {
            world.policy.durability.copies = 2;
            world.subscription_mut(3).order.receiver.unread_bytes =
                u64::from(world.policy.durability.spool_mb) << 20;
        },
    );
}

#[test]
fn commits_that_reach_one_node_are_not_unsent() {
    let mut world = World::converged();
    world.memory.unreached = [(node(2), (Lsn(1), Mono(0))), (node(3), (Lsn(1), NOW))].into();
    assert_eq!(world.plan().findings, []);
}

#[test]
fn faults_of_tables_are_named() {
    assert_finding((Degraded, "inserts_only", "such as public.t"), |world| {
        world.postgres_mut().tables = vec![TableFacts {
            primary_key: false,
            ..table()
        }]
        .into();
    });
    assert_finding((Degraded, "sequence_ends", "has 12 values left"), |world| {
        let sequence = SequenceFacts {
            name: "public.s".to_owned(),
            column: "id".to_owned(),
            left: Some(12),
            narrow: true,
        };
        world.postgres_mut().tables = vec![TableFacts {
            plain_sequences: vec![sequence],
            ..table()
        }]
        .into();
    });
    assert_finding((Critical, "table_mismatch", "public.t"), |world| {
        world.postgres_mut().tables = vec![table()].into();
        let tables = BTreeMap::from([("public.t".to_owned(), (2, true))]).into();
        world
            .catalogs
            .insert(node(2), Fact::Known(Catalog { digest: 2, tables }));
    });
}
