//! The row check: nodes that change, delete and insert again each other's rows hold the same rows
//! in the end, whatever came between them, untouched by hand.

use crate::verify::verify;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::verify::{ComparisonReport, ComparisonResult, OrphanRows};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::load::{
    CROSSED, Difference, Load, Rate, Workload, await_equality, create_tables, difference,
};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};
use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

/// How long rows may take to be equal after all is healed and nobody writes. A bound for "never".
const EQUAL_MAX: Duration = Duration::from_secs(120);

/// How long a join beside a load may take. A bound for "never".
const JOIN_MAX: Duration = Duration::from_secs(300);

/// How many rows of the crossed tables two nodes differ by.
fn differences(nodes: &[&Node]) -> Result<Vec<(String, Difference)>> {
    let mut found = Vec::new();
    for other in nodes.iter().skip(1) {
        for table in CROSSED {
            let difference = difference(nodes[0], other, table)?;
            if difference != Difference::default() {
                found.push((format!("{} on {}", table.0, other.name()), difference));
            }
        }
    }
    Ok(found)
}

fn equal(nodes: &[&Node]) -> Result<()> {
    let found = differences(nodes)?;
    ensure!(found.is_empty(), "{found:?}");
    Ok(())
}

/// The rows of every node are the same, and every node says so.
fn clean(nodes: &[&Node]) -> Result<()> {
    equal(nodes)?;
    for node in nodes {
        let rows = node.status()?.rows;
        ensure!(rows.is_clean(), "{}: {rows:?}", node.name());
    }
    Ok(())
}

fn await_clean(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    eprintln!("          after the load: {:?}", differences(nodes)?);
    let what = "all rows are equal, untouched by hand";
    let waited = cluster.eventually(EQUAL_MAX, what, |_| clean(nodes));
    waited
        .map(drop)
        .with_context(|| histories(nodes).unwrap_or_else(|error| error.to_string()))
}

/// What each node has recorded about some rows of `crossed` that differ.
fn histories(nodes: &[&Node]) -> Result<String> {
    let mut holders: BTreeMap<String, usize> = BTreeMap::new();
    for node in nodes {
        for row in node.sql("select id, value from public.crossed")?.lines() {
            *holders.entry(row.to_owned()).or_default() += 1;
        }
    }
    holders.retain(|_, count| *count < nodes.len());
    let mut text = String::new();
    for (id, _) in holders.keys().filter_map(|row| row.split_once('|')).take(4) {
        for node in nodes {
            text += &node.sql(&format!(
                "select 'row {id} on {}';
                 select t, pg_xact_commit_timestamp_origin(t.xmin) from public.crossed t where id = {id};
                 select 'conflict', to_json(t) from pgaa.conflict_history t where t::text ~ '\\m{id}\\M';
                 select 'repair', to_json(t) from pgaa.repairs t where key = '{{{id}}}';
                 select 'queued', to_json(t) from pgaa.suspects t where key = '{{{id}}}'",
                node.name()
            ))?;
            text.push('\n');
        }
    }
    Ok(text)
}

/// Makes two nodes differ in a way that no stream cures: one deletes a row that the other updates later.
fn diverge(cluster: &Cluster, [deleter, updater]: [&Node; 2]) -> Result<()> {
    deleter.application_sql("insert into public.crossed values (-1, 0, 0, '2000-01-01')")?;
    cluster.eventually(RECOVERY_MAX, "the row has arrived", |_| {
        ensure!(updater.sql(DIVERGED)? == "0");
        Ok(())
    })?;
    cluster.net.isolate(deleter.name())?;
    deleter.application_sql("delete from public.crossed where id = -1")?;
    updater.application_sql("update public.crossed set value = 7 where id = -1")?;
    cluster.net.heal()
}

const DIVERGED: &str = "select value from public.crossed where id = -1";

/// All rows are equal, and the row of [`diverge`] was repaired to its last write on the first node, which had deleted it.
fn await_repaired(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    await_clean(cluster, nodes)?;
    for node in nodes {
        let value = node.sql(DIVERGED)?;
        ensure!(value == "7", "{}: {value:?}", node.name());
    }
    let repairs =
        "select count(*) from pgaa.repairs where relation = 'public.crossed' and key = '{-1}'";
    ensure!(nodes[0].sql(repairs)? != "0", "no repair is on record");
    Ok(())
}

/// All kinds of load on a node, most of them `rate` times a second.
fn add_load(load: &mut Vec<Load>, nodes: &[&Node], rate: u32) -> Result<()> {
    for workload in [Workload::Crossed, Workload::Reborn] {
        load.push(Load::start(nodes, workload, Rate::PerSecond(rate))?);
    }
    // Two rows with one value stop a stream for a second or two: a few of them, among many.
    load.push(Load::start(nodes, Workload::Settled, Rate::PerSecond(5))?);
    Ok(())
}

fn stop(load: Vec<Load>) -> Result<()> {
    load.into_iter().try_for_each(Load::stop)
}

#[test]
fn rows_that_a_cut_has_set_apart_are_repaired() -> Result<()> {
    play(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        let [a, b, _] = nodes;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_tables(cluster, &nodes)?;
        let mut load = Vec::new();
        add_load(&mut load, &nodes, 100)?;
        sleep(seconds(3));
        cluster.net.cut(a.name(), b.name())?;
        sleep(seconds(5));
        // Until now the third node has relayed.
        cluster.net.isolate(a.name())?;
        sleep(seconds(10));
        cluster.net.heal()?;
        diverge(cluster, [a, b])?;
        sleep(seconds(5));
        stop(load)?;
        await_repaired(cluster, &nodes)
    })
}

/// One node alone for a minute, on both sides of which everybody goes on writing.
#[test]
fn rows_that_a_minute_apart_has_changed_twice_are_repaired() -> Result<()> {
    play(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_tables(cluster, &nodes)?;
        let mut load = Vec::new();
        add_load(&mut load, &nodes, 100)?;
        load.push(Load::start(&nodes, Workload::Own, Rate::PerSecond(20))?);
        sleep(seconds(3));
        diverge(cluster, [nodes[0], nodes[2]])?;
        cluster.net.isolate("c")?;
        sleep(seconds(60));
        cluster.net.heal()?;
        sleep(seconds(5));
        stop(load)?;
        await_repaired(cluster, &nodes)?;
        await_equality(cluster, &nodes).map(drop)
    })
}

/// What was written with a wrong clock may win where it should not. But all nodes are equal, and
/// nothing that is later there is undone by a repair.
#[test]
fn rows_that_a_wrong_clock_has_ordered_are_the_same_everywhere() -> Result<()> {
    play_unstarted(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        let [a, b, c] = nodes;
        for node in nodes {
            node.shift_clock(0.0)?;
            node.configure_agent(&cluster.config(3))?;
        }
        cluster.boot(&nodes)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_tables(cluster, &nodes)?;
        let mut load = Vec::new();
        add_load(&mut load, &nodes, 100)?;
        sleep(seconds(2));
        b.shift_clock(60.0)?;
        sleep(seconds(4));
        cluster.net.isolate(a.name())?;
        // The load leaves so old a row alone.
        a.application_sql("insert into public.crossed values (-1, 0, 7, '2000-01-01')")?;
        sleep(seconds(5));
        cluster.net.heal()?;
        sleep(seconds(2));
        c.kill9_postmaster()?;
        sleep(seconds(1));
        c.start_postgres()?;
        // The load has a fixed rate, and a busy machine would not catch up beside it.
        sleep(seconds(10));
        stop(load)?;
        cluster.eventually(EQUAL_MAX, "the mesh is whole", Cluster::assembled)?;
        await_clean(cluster, &nodes)?;
        ensure!(b.sql(DIVERGED)? == "7", "a row without a conflict is lost");
        cluster.eventually(seconds(60), "conflicts of that time are marked", |_| {
            let marked = "select count(*) from pgaa.conflict_history
                where not clock_trusted and remote_node_name = 'b'";
            let told = a.order(&["conflict", "list", "--pair", "a,b"])?;
            let marked = a.sql(marked)?;
            ensure!(marked != "0", "none is:\n{told}");
            ensure!(told.contains("untrusted clock"), "{told}");
            Ok(())
        })?;
        Ok(())
    })
}

/// A house is pulled down on one node while somebody moves in on another: both are right there.
#[test]
fn rows_that_refer_to_nothing_are_told() -> Result<()> {
    play(2, |cluster| {
        let nodes: [&Node; 2] = cluster.each()?;
        let [a, b] = nodes;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_tables(cluster, &nodes)?;
        a.application_sql("insert into public.houses values (1, 1), (2, 1)")?;
        a.application_sql("insert into public.tenants values (1, 'one', 1, 1)")?;
        cluster.eventually(seconds(30), "b has the rows", |_| equal(&nodes))?;
        cluster.net.cut("a", "b")?;
        a.application_sql("delete from public.houses where id = 2")?;
        b.application_sql("insert into public.tenants values (2, 'two', 2, 2)")?;
        cluster.net.heal()?;
        cluster.eventually(RECOVERY_MAX, "the node that deleted tells of it", |_| {
            let events = a.order(&["events"])?;
            let told = "public.tenants has 1 row that refers to missing rows of public.houses";
            let words: Vec<&str> = events.split_whitespace().collect();
            ensure!(words.join(" ").contains(told), "{events}");
            Ok(())
        })?;
        await_clean(cluster, &nodes)?;
        let events = a.order(&["events"])? + &b.order(&["events"])?;
        ensure!(!events.contains("public.orders has"), "{events}");
        orphans_in_a_comparison(cluster, a, b)
    })
}

/// The rows are the same on both nodes, and a comparison tells what they lack all the same.
fn orphans_in_a_comparison(cluster: &Cluster, a: &Node, b: &Node) -> Result<()> {
    // On one node alone, beyond the last key of the other.
    a.sql_unsent("insert into public.tenants values (9, 'nine', 9, 1)")?;
    let told = |report: &ComparisonReport| -> Result<Vec<OrphanRows>> {
        let orphans = report.orphans.as_ref().context("not looked for")?;
        ensure!(orphans.left_out.is_empty(), "{orphans:?}");
        Ok(orphans.found.clone())
    };
    let report = verify(b, &["tenants"])?;
    ensure!(
        report.finding() == ComparisonResult::Different,
        "{report:?}"
    );
    let found = told(&report)?;
    let (rows, keys) = found
        .first()
        .map(|one| (&one.rows, &one.keys))
        .context("none")?;
    ensure!(rows == &[1, 2], "b and a have {rows:?}");
    ensure!(keys == &[["2"], ["9"]], "{keys:?}");
    a.sql_unsent("delete from public.tenants where id = 9")?;
    let report = verify(b, &[])?;
    ensure!(report.finding() == ComparisonResult::Open, "{report:?}");
    let expected = OrphanRows {
        table: "public.tenants".to_owned(),
        constraint: "tenants_house_fkey".to_owned(),
        parent: "public.houses".to_owned(),
        rows: vec![1, 1],
        more: false,
        keys: vec![vec!["2".to_owned()]],
    };
    let found = told(&report)?;
    ensure!(found == [expected], "{found:?}");
    let output = b.ask(&["verify"])?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    for part in [
        "ORPHANS",
        "tenants_house_fkey",
        "rows violate a foreign key, which",
    ] {
        ensure!(text.contains(part), "no {part:?} in\n{text}");
    }
    a.application_sql("delete from public.tenants where id = 2")?;
    cluster.eventually(seconds(30), "nothing refers to nothing", |_| {
        let report = verify(b, &[])?;
        ensure!(report.finding() == ComparisonResult::Equal, "{report:?}");
        ensure!(told(&report)?.is_empty(), "{report:?}");
        Ok(())
    })?;
    Ok(())
}

/// TRUNCATE tells of no row, and empties whatever is there when it arrives: what another node has
/// written meanwhile is its author's again.
#[test]
fn tables_that_are_emptied_are_the_same_everywhere() -> Result<()> {
    play(2, |cluster| {
        let nodes: [&Node; 2] = cluster.each()?;
        let [a, b] = nodes;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_tables(cluster, &nodes)?;
        a.application_sql(
            "insert into public.houses select i, 1 from generate_series(1, 5) as i;
             insert into public.tenants select i, 'mail ' || i, i, 1 from generate_series(1, 5) as i",
        )?;
        cluster.eventually(seconds(30), "b has the rows", |_| equal(&nodes))?;
        cluster.net.cut("a", "b")?;
        a.application_sql("truncate public.reborn")?;
        a.application_sql("truncate public.houses cascade")?;
        b.application_sql("insert into public.reborn values (1, 'late', 2, 0)")?;
        b.application_sql("insert into public.houses values (7, 2)")?;
        cluster.net.heal()?;
        await_clean(cluster, &nodes)?;
        cluster.eventually(RECOVERY_MAX, "the mesh is whole", Cluster::assembled)?;
        for (table, expected) in [("reborn", "1"), ("houses", "1"), ("tenants", "0")] {
            let found = b.sql(&format!("select count(*) from public.{table}"))?;
            ensure!(found == expected, "{found} rows in {table}");
        }
        Ok(())
    })
}

#[test]
fn rows_that_restarts_and_crashes_have_set_apart_are_repaired() -> Result<()> {
    play(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        let [a, b, c] = nodes;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_tables(cluster, &nodes)?;
        let mut load = Vec::new();
        add_load(&mut load, &[a, b], 100)?;
        sleep(seconds(2));
        let mut on_c = Vec::new();
        add_load(&mut on_c, &[c], 100)?;
        sleep(seconds(2));
        diverge(cluster, [a, c])?;
        c.stop_postgres()?;
        sleep(seconds(2));
        c.start_postgres()?;
        sleep(seconds(3));
        b.kill9_agent()?;
        sleep(seconds(2));
        b.start_agent()?;
        c.kill9_postmaster()?;
        sleep(seconds(1));
        c.start_postgres()?;
        cluster.eventually(RECOVERY_MAX, "the mesh is whole", Cluster::assembled)?;
        sleep(seconds(3));
        stop(load)?;
        stop(on_c)?;
        await_repaired(cluster, &nodes)
    })
}

#[test]
fn rows_that_a_join_has_set_apart_are_repaired() -> Result<()> {
    play_unstarted(4, |cluster| {
        let [a, b, c, d] = cluster.each()?;
        for node in cluster.nodes() {
            node.configure_agent(&cluster.config(3))?;
        }
        let founders = [a, b, c];
        cluster.boot(&founders)?;
        let what = "three nodes are ready";
        cluster.eventually(ASSEMBLY_MAX, what, |cl| cl.assembled_among(&founders))?;
        create_tables(cluster, &founders)?;
        // Four servers share the cores of one machine: with more, the new one never catches up.
        let mut load = Vec::new();
        add_load(&mut load, &founders, 40)?;
        load.push(Load::start(&founders, Workload::Own, Rate::PerSecond(30))?);
        sleep(seconds(4));
        diverge(cluster, [a, b])?;
        cluster.boot(&[d])?;
        let all = [a, b, c, d];
        cluster.eventually(JOIN_MAX, "d has joined", |cl| cl.assembled_among(&all))?;
        add_load(&mut load, &[d], 40)?;
        sleep(seconds(4));
        stop(load)?;
        await_repaired(cluster, &all)?;
        await_equality(cluster, &all).map(drop)
    })
}

#[test]
fn rows_that_nobody_has_named_are_mended_by_a_command() -> Result<()> {
    play(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        let [a, b, c] = nodes;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_tables(cluster, &nodes)?;
        a.application_sql(
            "insert into public.shared select i, 1, 0 from generate_series(501, 2000) as i",
        )?;
        sleep(seconds(1));
        b.sql_unsent("delete from public.shared where id between 600 and 1200")?;
        c.sql_unsent("update public.shared set value = 7 where id between 1000 and 1500")?;
        let output = c.ask(&["verify", "--repair", "-o", "json", "shared"])?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        let report: ComparisonReport = serde_json::from_slice(&output.stdout).context(said)?;
        ensure!(report.finding() == ComparisonResult::Equal, "{report:?}");
        let digest = "select count(*) || md5(string_agg(s::text, ' ' order by id)) from shared s";
        let expected = a.sql(digest)?;
        for node in [b, c] {
            ensure!(node.sql(digest)? == expected, "{} differs", node.name());
        }
        ensure!(expected.starts_with("2000"), "{expected}");
        let original = a.sql("select count(*) from shared where value = 0")?;
        ensure!(
            original == "2000",
            "{original} rows are as their author wrote them"
        );
        Ok(())
    })
}

#[test]
fn many_tables_and_collisions_are_repaired_across_two_sites() -> Result<()> {
    const TABLES: usize = 40;
    pgaa_harness::sites::across(&[0, 1], || {
        play(2, |cluster| {
            let [a, b] = cluster.each()?;
            cluster.await_assembly(ASSEMBLY_MAX)?;
            let each = |statement: &str| -> String {
                let of = |n: usize| statement.replace('#', &n.to_string());
                (0..TABLES).map(of).collect()
            };
            cluster.change_schema(&each(
                "create table t# (id int primary key, v text unique); insert into t# values (1, 'old');",
            ))?;
            cluster.net.isolate(a.name())?;
            a.application_sql("insert into t0 select n, n from generate_series(100, 159) as n")?;
            a.application_sql(&each("delete from t# where id = 1;"))?;
            b.application_sql(
                "insert into t0 select n + 100, n from generate_series(100, 159) as n",
            )?;
            b.application_sql(&each("update t# set v = 'new' where id = 1;"))?;
            cluster.net.heal()?;
            let changed = format!(
                "select count(*) from ({} select 'x') as t(v) where v = 'new'",
                each("select v from t# union all ")
            );
            let right = |node: &Node| {
                ensure!(node.sql(&changed)? == TABLES.to_string());
                let newer = node.sql("select min(id), max(id), count(*) from t0 where id > 1")?;
                ensure!(newer == "200|259|60", "{newer}");
                ensure!(
                    node.sql("select count(*) from pgaa.incident where kind = 'removed'")? == "60"
                );
                Ok(())
            };
            cluster
                .eventually(2 * EQUAL_MAX, "the newer rows are on both nodes", |_| {
                    right(a).and_then(|()| right(b))
                })
                .map(drop)
        })
    })
}

#[test]
fn a_repair_does_not_follow_its_name_to_another_table() -> Result<()> {
    play(2, |cluster| {
        let nodes @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table blue (id int primary key, v text); create table green (like blue including all);
             insert into blue values (1, 'old')",
        )?;
        a.hold("repair_requested")?;
        cluster.net.isolate(a.name())?;
        a.application_sql("delete from blue")?;
        b.application_sql("update blue set v = 'new'")?;
        cluster.net.heal()?;
        cluster.eventually(RECOVERY_MAX, "a is about to insert the row", |_| {
            ensure!(a.is_held("repair_requested"));
            Ok(())
        })?;
        a.application_sql("alter table blue rename to spare; alter table green rename to blue; alter table spare rename to green")?;
        a.let_go("repair_requested")?;
        crate::last_write::await_rows(cluster, &nodes, &[("green", "(1,new)"), ("blue", "")])?;
        ensure!(a.sql("select string_agg(relation, ' ') from pgaa.repairs")? == "public.green");
        Ok(())
    })
}
