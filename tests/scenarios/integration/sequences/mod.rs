//! No value of a sequence is given twice: see `docs/design/sequences.md`.

mod events;
mod partitions;

use crate::home::{HOME_MODE, await_home};
use crate::last_write::await_rows;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};

/// The value of a query on each node.
fn ask_all(cluster: &Cluster, query: &str) -> Result<Vec<i64>> {
    let ask = |node: &Node| Ok(node.application_sql(query)?.parse()?);
    cluster.nodes().iter().map(ask).collect()
}

#[test]
fn all_nodes_continue_above_a_start_and_keep_their_ranges_through_new_limits() -> Result<()> {
    play(3, |cluster| {
        cluster.await_assembly(ASSEMBLY_MAX)?;
        for (number, author) in cluster.nodes().iter().enumerate() {
            let next = format!("select nextval('s{number}')");
            // Early in the second node's range: near its end, that node would move on to a new one.
            author.application_sql(&format!("create sequence s{number} start with 34000000"))?;
            cluster.await_schema(author)?;
            let first = ask_all(cluster, &next)?;
            ensure!(first.iter().min() == Some(&34_000_000), "{first:?}");
            for options in ["no maxvalue", "minvalue 0", "as int maxvalue 2147483647"] {
                author.application_sql(&format!("alter sequence s{number} {options}"))?;
            }
            for options in ["maxvalue 1999999999", "cycle"] {
                author.refuses(
                    &format!("alter sequence s{number} {options}"),
                    "has a range",
                )?;
            }
            cluster.await_schema(author)?;
            let second = ask_all(cluster, &next)?;
            let follows = |(first, second): (&i64, &i64)| (1..40).contains(&(second - first));
            ensure!(
                first.iter().zip(&second).all(follows),
                "{first:?} {second:?}"
            );
        }
        Ok(())
    })
}

#[test]
fn ranges_that_overlap_are_critical_on_all_nodes_until_they_are_fixed() -> Result<()> {
    play(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create sequence ticket")?;
        a.application_sql("select nextval('ticket')")?;
        b.sql_here("alter sequence public.ticket minvalue 1 maxvalue 16777215 start 1 restart")?;
        let reports = |node: &Node| node.tells("plain_sequence", "same values of public.ticket");
        cluster.eventually(RECOVERY_MAX, "all report it", |_| {
            all.into_iter().try_for_each(reports)
        })?;
        for node in [c, c, b] {
            node.order(&["sequences", "fix"])?;
            cluster.await_schema(node)?;
        }
        let mut ranges = ask_all(cluster, "select nextval('ticket') >> 24")?;
        ranges.sort_unstable();
        ranges.dedup();
        ensure!(ranges.len() == 3, "{ranges:?}");
        ensure!(c.sql("select cardinality(taken) from pgaa.sequence_range")? == "1");
        cluster.eventually(seconds(30), "none reports it", |_| {
            for node in all {
                let mut findings = node.status()?.findings;
                findings.retain(|it| {
                    it.code == "plain_sequence" && it.text.contains("same values of public.ticket")
                });
                ensure!(findings.is_empty(), "{}: {findings:?}", node.name());
            }
            Ok(())
        })?;
        Ok(())
    })
}

/// Forms a mesh of three with one writer. Returns the home and the other nodes.
fn boot_with_home(cluster: &Cluster) -> Result<(&Node, Vec<&Node>)> {
    let all: [&Node; 3] = cluster.each()?;
    for node in all {
        node.configure_agent(&cluster.config(3))?;
        node.amend_agent(HOME_MODE)?;
    }
    cluster.boot(&all)?;
    cluster.await_assembly(ASSEMBLY_MAX)?;
    let home = await_home(cluster, &all)?;
    let others = all.into_iter().filter(|it| it.name() != home.name());
    Ok((home, others.collect()))
}

#[test]
fn a_position_beyond_new_limits_does_not_exhaust_a_sequence_at_a_failover() -> Result<()> {
    play_unstarted(3, |cluster| {
        let (first, others) = boot_with_home(cluster)?;
        first.application_sql(
            "create sequence up start 5000000000; create sequence down increment -1 start -5000000000;
             create table item (id bigint primary key)",
        )?;
        let insert = "insert into item values (nextval('up')), (nextval('down')) returning id";
        first.application_sql(insert)?;
        cluster.await_schema(first)?;
        first.kill9_postmaster()?;
        first.kill9_agent()?;
        let second = await_home(cluster, &others)?;
        second.application_sql(
            "alter sequence up as int start 1 restart; alter sequence down as int start -1 restart",
        )?;
        ensure!(second.application_sql(insert)? == "1\n-1");
        second.kill9_postmaster()?;
        second.kill9_agent()?;
        cluster.boot(&[second])?;
        let keys = await_home(cluster, &others)?.application_sql(insert)?;
        for key in keys.lines() {
            ensure!(
                (2..1_000_000).contains(&key.parse::<i64>()?.abs()),
                "{keys}"
            );
        }
        Ok(())
    })
}

#[test]
fn the_next_home_knows_all_values_of_committed_transactions() -> Result<()> {
    play_unstarted(3, |cluster| {
        let (first, others) = boot_with_home(cluster)?;
        first.application_sql(
            "create sequence up maxvalue 999999; create sequence down increment -1 minvalue -999999;
             create sequence round maxvalue 999999 start 999800 cycle; create table invoice (no text primary key);
             create table item (id int generated by default as identity)",
        )?;
        first.application_sql("select setval('item_id_seq', 1001, false)")?;
        others[0].order(&["home", "move", others[0].name()])?;
        let key = others[0].application_sql("insert into item default values returning id")?;
        ensure!(key == "1001", "{key}");
        let insert = "insert into invoice select name || nextval(name) from unnest('{up, down, round}'::text[]) as name, generate_series(1, 500)";
        others[0].application_sql(insert)?;
        others[0].kill9_postmaster()?;
        others[0].kill9_agent()?;
        let next = await_home(cluster, &[first, others[1]])?;
        next.application_sql(insert)?;
        await_rows(
            cluster,
            &[next],
            &[("(select count(*) from invoice)", "(3000)")],
        )
    })
}
