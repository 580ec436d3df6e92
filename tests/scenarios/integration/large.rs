//! Rows and keys of any size are compared and repaired, and keep no others waiting.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, anyhow, ensure};
use pgaa_core::verify::{ComparisonReport, ComparisonResult};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use std::cell::Cell;

/// What an agent may take, MB: six times the largest row, which has 100 MB here, and what it takes at rest.
const AGENT_MAX_MB: u64 = 640;

/// 300 rows of 20 kB, one with three values of 2 MB, one of 100 MB, and one that is ordinary.
const ROWS: &str = "
    insert into public.wide
        select i::text, (select string_agg(md5((i * j)::text), '') from generate_series(1, 625) as j)
          from generate_series(1, 300) as i;
    insert into public.wide select 'three', repeat('a', 2000000), repeat('b', 2000000), repeat('c', 2000000);
    insert into public.wide select 'huge', 'x', repeat('0123456789', 10000000);
    insert into public.wide values ('small', 'x')";

#[test]
fn rows_of_any_size_are_repaired() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table public.wide (id text primary key, a text, b text, c text)",
        )?;
        cluster.eventually(seconds(30), "the table is replicated", |cluster| {
            cluster.replicates(&["public.wide"])
        })?;
        a.application_sql(ROWS)?;
        let written = equal(cluster, 303)?;
        b.sql_unsent("delete from public.wide where id <= '2' and id <> 'huge'")?;
        c.sql_unsent("update public.wide set b = 'other' where id > '2'")?;
        b.sql_unsent("delete from public.wide where id = 'small'")?;
        repaired(a)?;
        // Unsent changes have no author, so they lose.
        ensure!(
            equal(cluster, 303)? == written,
            "the repair has spread the damage"
        );
        values_that_meet(cluster)?;
        long_keys(cluster)?;
        for node in [a, b, c] {
            let took = peak_mb(node)?;
            eprintln!(
                "          the agent of {} took {took} MB at most",
                node.name()
            );
            ensure!(took < AGENT_MAX_MB, "{}: {took} MB", node.name());
        }
        Ok(())
    })
}

fn repaired(node: &Node) -> Result<()> {
    let output = node.ask_within(
        300,
        &["verify", "--repair", "--no-throttle", "-o", "json", "wide"],
    )?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    let report: ComparisonReport = serde_json::from_slice(&output.stdout).context(said)?;
    ensure!(report.finding() == ComparisonResult::Equal, "{report:?}");
    Ok(())
}

/// Waits until all nodes have the same `count` rows, and returns their digest.
fn equal(cluster: &Cluster, count: usize) -> Result<String> {
    let agreed = Cell::new(String::new());
    let digest =
        "select count(*), md5(string_agg(md5(w::text), ' ' order by id)) from public.wide as w";
    cluster.eventually(
        seconds(120),
        "all rows are the same on all nodes",
        |cluster| {
            let [a, b, c] = cluster.each()?;
            let expected = a.sql(digest)?;
            ensure!(
                expected.starts_with(&format!("{count}|")),
                "a: {expected}, not {count} rows"
            );
            for node in [b, c] {
                let found = node.sql(digest)?;
                ensure!(
                    found == expected,
                    "{}: {found}, not {expected}",
                    node.name()
                );
            }
            agreed.set(expected);
            Ok(())
        },
    )?;
    Ok(agreed.take())
}

/// Each node changes another large value of one row at once.
fn values_that_meet(cluster: &Cluster) -> Result<()> {
    std::thread::scope(|scope| {
        let writers = cluster
            .nodes()
            .iter()
            .zip(["a", "b", "c"])
            .map(|(node, column)| {
                let change = format!(
                    "update public.wide set {column} = repeat('{}', 2000000) where id = 'three'",
                    column.to_uppercase()
                );
                scope.spawn(move || node.application_sql(&change).map(drop))
            });
        let writers: Vec<_> = writers.collect();
        writers
            .into_iter()
            .try_for_each(|writer| writer.join().map_err(|_| anyhow!("a writer panicked"))?)
    })?;
    equal(cluster, 303)?;
    // The last update wins. It includes the other two only if they had reached its node.
    let [a, ..] = cluster.each::<3>()?;
    let letters = a.sql(
        "select string_agg(left(value, 1), '' order by place)
           from public.wide, unnest(array[a, b, c]) with ordinality as v(value, place)
          where id = 'three' and value = repeat(left(value, 1), 2000000)",
    )?;
    ensure!(
        letters.eq_ignore_ascii_case("abc") && letters != "abc",
        "the intact values consist of {letters:?}"
    );
    Ok(())
}

/// A long key is deleted on one node while another changes its row, beside an ordinary one.
fn long_keys(cluster: &Cluster) -> Result<()> {
    let [a, b, c] = cluster.each()?;
    a.application_sql("insert into public.wide values (repeat('k', 20000), 'x'), ('beside', 'x')")?;
    equal(cluster, 305)?;
    c.sql_unsent(
        "update public.wide set a = 'changed' where id in (repeat('k', 20000), 'beside')",
    )?;
    b.application_sql("delete from public.wide where id = repeat('k', 20000)")?;
    repaired(a)?;
    equal(cluster, 304)?;
    let beside = c.sql("select a from public.wide where id = 'beside'")?;
    ensure!(beside == "x", "the ordinary row has {beside:?}");
    for node in cluster.nodes() {
        let left = node.sql("select count(*) from public.wide where id like 'kkk%'")?;
        ensure!(
            left == "0",
            "{} has {left} of the deleted rows",
            node.name()
        );
    }
    Ok(())
}

/// The most memory that the agent has taken so far.
pub fn peak_mb(node: &Node) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.agent_pid()?))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = peak.and_then(|text| text.trim().strip_suffix(" kB"));
    Ok(peak.context("the kernel tells no VmHWM")?.parse::<u64>()? / 1024)
}

#[test]
fn a_value_that_has_no_text_stops_no_stream() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table blob (id int primary key, content bytea)")?;
        let rows = "select string_agg(id || ':' || length(content), ' ' order by id) from blob";
        let has_rows = |wanted: &str| {
            cluster.eventually(seconds(120), wanted, |_| {
                let found = b.sql(rows)?;
                ensure!(found == wanted, "{found}");
                Ok(())
            })
        };
        // Its hex form exceeds 1 GB.
        a.sql_patiently(
            "set role app; set default_toast_compression = lz4;
             insert into blob values (1, 'x'), (2, repeat(repeat('x', 1 << 20), 513)::bytea), (3, 'xx')",
        )?;
        has_rows("1:1 3:2")?;
        for node in [a, b] {
            cluster.eventually(seconds(60), "it is reported", |_| {
                node.tells("rows_set_aside", "could not be sent")
            })?;
        }
        let shown = a.order(&["conflict", "show"])?;
        let names_it = |line: &str| {
            line.contains("public.blob ") && line.contains("has a row that could not be sent")
        };
        ensure!(shown.lines().any(names_it), "{shown}");
        a.application_sql("delete from blob where id = 1")?;
        a.application_sql("update blob set content = 'small' where id = 2")?;
        has_rows("2:5 3:2")?;
        a.order(&["conflict", "accept", "--all"])?;
        a.order(&["wait", "--for=converged", "--timeout=120s"])?;
        for node in [a, b] {
            let found = node.sql(rows)?;
            ensure!(found == "2:5 3:2", "{}: {found}", node.name());
        }
        Ok(())
    })
}
