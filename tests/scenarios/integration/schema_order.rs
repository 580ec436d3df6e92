//! A node is cut off when it commits a schema change, and another one changes the same table before it is back, if its operator
//! insists.

use crate::verify::verify;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::verify::ComparisonResult;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use pgaa_harness::session::Session;
use std::thread;

fn prepare(cluster: &Cluster) -> Result<[&Node; 3]> {
    cluster.await_assembly(ASSEMBLY_MAX)?;
    cluster.change_schema("create table work (id int primary key, size int)")?;
    cluster.each()
}

/// The author has a majority store its commit, and then no longer reaches these nodes when it commits.
fn commit_unsent(cluster: &Cluster, author: &Node, cut: &[&Node], change: &str) -> Result<()> {
    commit_while_cut(
        cluster,
        author,
        cut,
        &format!("{change}; set constraints all immediate"),
    )
}

fn commit_while_cut(cluster: &Cluster, author: &Node, cut: &[&Node], change: &str) -> Result<()> {
    let session = Session::open(author)?;
    session.query(&format!("begin; {change}"))?;
    for other in cut {
        cluster.net.cut(author.name(), other.name())?;
    }
    session.query("commit").map(drop)
}

/// Lets a node change the schema without the last change of `a`.
fn overrule_author(cluster: &Cluster, node: &Node) -> Result<()> {
    let allow = |_: &Cluster| node.order(&["schema", "allow-without", "a"]).map(drop);
    cluster
        .eventually(seconds(60), "the author counts as down", allow)
        .map(drop)
}

/// Both sides of a partition change the schema, first `a` and then `b`; each inserts a row afterwards.
fn on_both_sides(cluster: &Cluster, unsent: &str, later: &str, id: u32) -> Result<()> {
    let [a, b, c] = cluster.each()?;
    commit_unsent(cluster, a, &[b, c], unsent)?;
    a.application_sql(&format!("insert into work (id, size) values ({id}, 0)"))?;
    overrule_author(cluster, b)?;
    b.application_sql(later)?;
    b.application_sql(&format!(
        "insert into work (id, size) values ({}, 0)",
        id + 1
    ))?;
    cluster.net.heal()
}

/// All nodes replicate, and have one schema and these rows, with their columns in this order.
fn await_rows(cluster: &Cluster, wanted: &str) -> Result<()> {
    cluster.eventually(seconds(150), &format!("all nodes have {wanted}"), |_| {
        cluster.assembled()?;
        for node in cluster.nodes() {
            let found =
                node.application_sql("select string_agg(w::text, ' ' order by id) from work as w")?;
            ensure!(found == wanted, "{}: {found}", node.name());
        }
        let report = verify(&cluster.nodes()[1], &[])?;
        ensure!(report.finding() == ComparisonResult::Equal, "{report:?}");
        Ok(())
    })?;
    Ok(())
}

/// How often each node was resynchronised.
fn ensure_resynchronised<const N: usize>(cluster: &Cluster, wanted: [usize; N]) -> Result<()> {
    for (node, wanted) in cluster.nodes().iter().zip(wanted) {
        let findings = node.status()?.findings;
        let found = findings.iter().filter(|one| one.code == "exported").count();
        ensure!(
            found == wanted,
            "{} was resynchronised {found} times",
            node.name()
        );
    }
    Ok(())
}

/// A deployment finds its migration missing on another node, and repeats it there.
#[test]
fn a_cut_link_empties_no_node_unless_its_operator_insists() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = prepare(cluster)?;
        let migration = "alter table work add x int default 1";
        commit_unsent(cluster, a, &[b, c], migration)?;
        a.application_sql("insert into work values (1, 0)")?;
        b.refuses(
            migration,
            "may have committed a schema change that no other node has",
        )?;
        cluster.net.heal()?;
        await_rows(cluster, "(1,0,1)")?;

        // No majority learns of this commit, so it fails, and the others go on.
        let migration = "alter table work add y int default 2";
        thread::scope(|scope| {
            let first = scope.spawn(|| commit_while_cut(cluster, a, &[b, c], migration));
            cluster.eventually(seconds(60), "a is cut off", |_| {
                let members = b.status()?.members;
                ensure!(members.iter().any(|it| it.reach == Reach::Down));
                Ok(())
            })?;
            b.application_sql(migration)?;
            cluster.net.heal()?;
            ensure!(
                first.join().expect("it does not panic").is_err(),
                "both have committed"
            );
            Ok(())
        })?;
        await_rows(cluster, "(1,0,1,2)")?;
        ensure_resynchronised(cluster, [0, 0, 0])
    })
}

#[test]
fn a_late_change_is_run_and_no_row_is_lost_where_it_succeeds() -> Result<()> {
    play(3, |cluster| {
        let [a, ..] = prepare(cluster)?;
        // Their order makes no difference.
        on_both_sides(
            cluster,
            "create index on work (size)",
            "alter table work add x text",
            1,
        )?;
        await_rows(cluster, "(1,0,) (2,0,)")?;
        cluster.eventually(seconds(60), "the author has compared its schema", |_| {
            let left = a.sql("select count(*) from pgaa.schema_reordered")?;
            ensure!(left == "0", "{left} changes are left");
            Ok(())
        })?;
        ensure_resynchronised(cluster, [0, 0, 0])?;
        // Both succeed everywhere, and leave the columns in another order.
        on_both_sides(
            cluster,
            "alter table work add y int default 7",
            "alter table work add z int default 8",
            3,
        )?;
        await_rows(cluster, "(1,0,,8,7) (2,0,,8,7) (3,0,,8,7) (4,0,,8,7)")?;
        ensure_resynchronised(cluster, [1, 0, 0])?;
        // The later one fails on the author of the first.
        on_both_sides(
            cluster,
            "alter table work drop x",
            "comment on column work.x is 'old'",
            5,
        )?;
        await_rows(
            cluster,
            "(1,0,8,7) (2,0,8,7) (3,0,8,7) (4,0,8,7) (5,0,8,7) (6,0,8,7)",
        )?;
        ensure_resynchronised(cluster, [2, 0, 0])
    })
}

#[test]
fn the_author_of_a_late_change_that_fails_exports_its_rows_and_is_resynchronised() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = prepare(cluster)?;
        // A file in the place of the directory: the author can't export, and its changes stay refused.
        let exports = a.file("state/exports");
        std::fs::write(&exports, "")?;
        on_both_sides(
            cluster,
            "alter table work add x int",
            "alter table work add x text default 'b'",
            1,
        )?;
        cluster.eventually(seconds(60), "the author tries to export", |_| {
            ensure!(
                a.agent_log().contains("exports can't be created"),
                "not yet"
            );
            Ok(())
        })?;
        c.application_sql("comment on table work is 'nobody waits for the author'")?;
        std::fs::remove_file(&exports)?;
        await_rows(cluster, "(2,0,b)")?;
        let mut findings = a.status()?.findings.into_iter();
        let finding = findings
            .find(|one| one.code == "changes_unsent")
            .context("status names no file")?;
        let unsent = std::fs::read_to_string(finding.text.rsplit(' ').next().unwrap_or_default())?;
        let lines: Vec<&str> = unsent.lines().collect();
        ensure!(
            matches!(lines[..], [change, row] if change.contains("add x int") && row.contains("work: INSERT: id[integer]:1 ")),
            "{unsent}"
        );
        // A migration that was run again would succeed twice, and drop the new table.
        let migration = "drop table work; create table work (id int primary key, size int)";
        on_both_sides(cluster, migration, migration, 3)?;
        await_rows(cluster, "(4,0)")?;
        b.application_sql("alter table work add y int default 1")?;
        a.application_sql("alter table work add z int default 2")?;
        await_rows(cluster, "(4,0,1,2)")?;
        ensure_resynchronised(cluster, [2, 0, 0])
    })
}

/// One of the two others has the last change of a node when that dies: first the next author, then the third node.
#[test]
fn a_change_of_a_dead_node_comes_from_another() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = prepare(cluster)?;
        for (id, having, lacking, rows) in [(1, b, c, "(1,,x)"), (2, c, b, "(1,,x,) (2,,,x)")] {
            let change = format!(
                "alter table work add note text; insert into work (id, note) values ({id}, 'x')"
            );
            // Otherwise the change would be relayed while its author lives.
            cluster.net.cut("b", "c")?;
            commit_unsent(cluster, a, &[lacking], &change)?;
            cluster.await_schema_on(a, &[having])?;
            a.kill9_agent()?;
            a.kill9_postmaster()?;
            ensure!(
                lacking.sql("select note from public.work").is_err(),
                "it has the change already"
            );
            cluster.net.reconnect("b", "c")?;
            b.application_sql(&format!("alter table work rename note to remark{id}"))?;
            cluster.await_schema_on(b, &[c])?;
            cluster.net.heal()?;
            a.start_postgres()?;
            a.start_agent()?;
            await_rows(cluster, rows)?;
        }
        ensure_resynchronised(cluster, [0, 0, 0])
    })
}

/// The node that relays it has run it before the majority's change, as its author has.
#[test]
fn a_relayed_late_change_that_fails_resynchronises_only_the_nodes_that_ran_it() -> Result<()> {
    play(5, |cluster| {
        let [a, b, c, d, e] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table work (id int primary key, size int)")?;
        for other in [b, d, e] {
            cluster.net.cut(c.name(), other.name())?;
        }
        commit_unsent(cluster, a, &[b, d, e], "alter table work add x int")?;
        cluster.await_schema_on(a, &[c])?;
        a.kill9_agent()?;
        a.kill9_postmaster()?;
        overrule_author(cluster, b)?;
        b.application_sql(
            "alter table work add x text default 'b'; insert into work values (1, 0)",
        )?;
        cluster.net.heal()?;
        cluster.eventually(seconds(90), "b refuses what c relays", |_| {
            b.tells("apply_stuck", "its node was cut off")
        })?;
        a.start_postgres()?;
        a.start_agent()?;
        await_rows(cluster, "(1,0,b)")?;
        ensure_resynchronised(cluster, [1, 0, 1, 0, 0])
    })
}

/// Delays the streams to a node: a session locks the table `gate` until [`open_gate`].
fn close_gate(node: &Node) {
    let ended = node.application_sql("begin; lock gate; select pg_sleep(100)");
    assert!(ended.is_err(), "the lock was not released");
}

fn open_gate(node: &Node) -> Result<()> {
    node.sql("select pg_terminate_backend(pid) from pg_stat_activity where query like 'begin; lock gate%'").map(drop)
}

/// The others have changed the schema without the author. When it is back, the next change needs its last one.
#[test]
fn a_change_waits_for_that_of_a_node_that_is_back() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = prepare(cluster)?;
        cluster.change_schema("create table gate (id int primary key)")?;
        commit_unsent(
            cluster,
            a,
            &[b, c],
            "insert into gate values (1); alter table work add x int",
        )?;
        a.application_sql("insert into work values (1, 2, 3)")?;
        overrule_author(cluster, c)?;
        c.application_sql("create index on work (size)")?;
        thread::scope(|scope| {
            for node in [b, c] {
                scope.spawn(|| close_gate(node));
            }
            let await_locks = |node: &Node, which: &str| {
                cluster.eventually(seconds(40), "the table is locked", |_| {
                let locks = node.sql(&format!("select count(*) from pg_locks where relation = 'public.gate'::regclass and {which}"))?;
                ensure!(locks != "0", "no lock is {which}");
                Ok(())
            })
            };
            await_locks(b, "granted")?;
            await_locks(c, "granted")?;
            cluster.net.heal()?;
            cluster.eventually(seconds(40), "the author is back", |_| {
                let members = b.status()?.members;
                ensure!(
                    members.iter().all(|member| member.reach == Reach::Up),
                    "it is down"
                );
                Ok(())
            })?;
            await_locks(b, "not granted")?;
            // Its snapshot is older than the change that it waits for.
            let next = scope.spawn(|| {
                b.application_sql(
                    "begin isolation level repeatable read; alter table work rename x to y; commit",
                )
            });
            let waited = cluster.eventually(seconds(15), "the change waits", |_| {
                b.tells("schema_queued", "changes of a have not arrived")
            });
            open_gate(b)?;
            let changed = next.join().expect("it does not panic");
            open_gate(c)?;
            changed.and(waited)
        })?;
        await_rows(cluster, "(1,2,3)")?;
        let follows = c.sql("select (l.known ->> e.node::text)::int8 = e.number from pgaa.schema_change as e, pgaa.schema_change as l
              where e.statement like '%add x%' and l.statement like '%rename x%'")?;
        ensure!(
            follows == "t",
            "the later change doesn't name the earlier one"
        );
        ensure_resynchronised(cluster, [0, 0, 0])
    })
}
