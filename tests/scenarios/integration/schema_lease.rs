//! The schema lease on real servers: transactions of an ordinary role need it on several nodes at once,
//! in every isolation level, with nodes away.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::deadline::scaled;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use pgaa_harness::session::Session;
use std::thread;
use std::time::Duration;

/// What an event trigger does: takes the lease, and checks it before the commit.
const CHANGE: &str = "create function public.change(seconds float8) returns int8 \
    language plpgsql security definer as $$ \
    declare term int8 := pgaa.need_schema_lease(); \
    begin perform pg_catalog.pg_sleep(seconds); perform pgaa.check_schema_lease(term); return term; end $$";

/// How long it takes for so many transactions in one session, microseconds each; the first one apart.
const MEASURED: &str = "do $$ declare began timestamptz := clock_timestamp(); first float8; \
    begin perform public.change(0); \
    first := extract(epoch from clock_timestamp() - began) * 1000; \
    began := clock_timestamp(); \
    for i in 1..1000 loop perform public.change(0); end loop; \
    raise notice 'free % ms, held % us', first, \
        extract(epoch from clock_timestamp() - began) * 1000; end $$";

fn prepare(cluster: &Cluster) -> Result<()> {
    cluster.await_assembly(ASSEMBLY_MAX)?;
    cluster.administer(CHANGE)
}

fn change(node: &Node, seconds: f64) -> Result<u64> {
    let said = node.application_sql(&format!("select public.change({seconds})"))?;
    said.parse()
        .with_context(|| format!("not a number: {said}"))
}

/// Both change the schema, the second while the first is at it. The second must wait for the first.
fn at_once(cluster: &Cluster, first: &Node, second: &Node) -> Result<(u64, u64)> {
    let holder = Session::open(first)?;
    let earlier = holder.text("begin; select public.change(0)")?.parse()?;
    thread::scope(|scope| {
        let waiting = scope.spawn(|| change(second, 0.0));
        let active = "select count(*) from pg_stat_activity where state = 'active' and query ^@ 'select public.change'";
        await_admin_answer(cluster, &[second], active, "1")?;
        thread::sleep(seconds(2));
        ensure!(!waiting.is_finished(), "it has not waited");
        holder.query("commit")?;
        Ok((earlier, waiting.join().expect("it does not panic")?))
    })
}

#[test]
fn one_node_at_a_time_changes_the_schema() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        prepare(cluster)?;
        for node in [a, b] {
            let said = node
                .application(node, "psql")
                .args(["-c", MEASURED])
                .output()?;
            eprintln!("{}: {}", node.name(), String::from_utf8_lossy(&said.stderr));
            ensure!(said.status.success(), "it was refused");
        }
        let (earlier, later) = at_once(cluster, a, b)?;
        ensure!(earlier < later, "{earlier} began before {later}");
        sees_it_in_every_isolation_level(a)?;
        a_minority_is_refused(cluster, c)?;
        one_dead_node_holds_up_nothing(cluster, a, c)
    })
}

#[test]
fn a_migration_outlasts_a_partition_unless_another_node_takes_the_lease() -> Result<()> {
    play(3, |cluster| {
        let all @ [a, b, _] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        for (table, is_contested) in [("kept", false), ("lost", true)] {
            let migration = Session::open(a)?;
            migration.query(&format!("begin; create table {table} (id int primary key)"))?;
            cluster.net.isolate("a")?;
            await_admin_answer(
                cluster,
                &[a],
                "select pgaa.schema_lease_held() is null",
                "t",
            )?;
            if is_contested {
                b.application_sql("create table other (id int primary key)")?;
            }
            thread::sleep(seconds(2));
            cluster.net.heal()?;
            let outcome = migration.query("commit");
            ensure!(outcome.is_err() == is_contested, "{table}: {outcome:?}");
            cluster.await_schema(a)?;
        }
        await_admin_answer(
            cluster,
            &all,
            "select tablename from pg_tables where schemaname = 'public' order by 1",
            "kept\nother",
        )
    })
}

fn sees_it_in_every_isolation_level(node: &Node) -> Result<()> {
    for level in ["repeatable read", "serializable"] {
        let text =
            format!("begin isolation level {level}; select 1; select public.change(0) > 0; commit");
        let said = node.application_sql(&text)?;
        ensure!(said.ends_with('t'), "{level}: {said}");
    }
    Ok(())
}

fn a_minority_is_refused(cluster: &Cluster, lonely: &Node) -> Result<()> {
    let others = cluster.nodes().iter().filter(|n| n.name() != lonely.name());
    let others: Vec<&Node> = others.collect();
    cluster.net.isolate(lonely.name())?;
    thread::scope(|scope| {
        let refused = scope.spawn(|| change(lonely, 0.0));
        for _ in 0..3 {
            for node in &others {
                change(node, 0.0)?;
            }
        }
        let Err(error) = refused.join().expect("it does not panic") else {
            anyhow::bail!("a node alone has changed the schema");
        };
        let text = format!("{error:#}");
        eprintln!("{text}");
        for node in &others {
            let name = node.name().to_string();
            ensure!(text.contains(&name), "{name} is not named: {text}");
        }
        ensure!(text.contains("can't be reached"), "no reason: {text}");
        Ok(())
    })?;
    cluster.net.heal()?;
    cluster.eventually(seconds(30), "it can change the schema again", |_| {
        change(lonely, 0.0).map(drop)
    })?;
    Ok(())
}

fn one_dead_node_holds_up_nothing(cluster: &Cluster, dead: &Node, living: &Node) -> Result<()> {
    change(dead, 0.0)?;
    dead.kill9_agent()?;
    dead.kill9_postmaster()?;
    let took = cluster.eventually(seconds(40), "the others change the schema", |_| {
        change(living, 0.0).map(drop)
    })?;
    ensure!(took < scaled(seconds(30)), "it took {took:?}");
    dead.start_postgres()?;
    dead.start_agent()?;
    cluster.eventually(seconds(60), "the dead node changes it as well", |_| {
        change(dead, 0.0).map(drop)
    })?;
    Ok(())
}

#[test]
fn of_two_nodes_one_alone_needs_its_operators_word() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        prepare(cluster)?;
        let (earlier, later) = at_once(cluster, b, a)?;
        ensure!(earlier < later, "{earlier} began before {later}");
        let too_early = a.order(&["schema", "allow-without", "b"]);
        ensure!(too_early.is_err(), "allowed although b answers");
        b.stop_agent()?;
        b.stop_postgres()?;
        // The lease that a had before lasts for seconds.
        let refused = (0..100).find_map(|_| {
            thread::sleep(Duration::from_millis(100));
            change(a, 0.0).err()
        });
        let text = format!("{:#}", refused.context("a alone changes the schema")?);
        ensure!(
            text.contains("allow-without b"),
            "no way out is named: {text}"
        );
        cluster.eventually(seconds(30), "it is allowed", |_| {
            a.order(&["schema", "allow-without", "b"]).map(drop)
        })?;
        change(a, 0.0)?;
        b.start_postgres()?;
        b.start_agent()?;
        cluster.await_assembly(seconds(60))?;
        change(b, 0.0)?;
        change(a, 0.0).map(drop)
    })
}

/// A denial by the node's own vote is quicker than any request of its rival.
#[test]
fn two_sites_that_change_the_schema_at_once_take_turns() -> Result<()> {
    pgaa_harness::sites::across(&[0, 1], || {
        play(2, |cluster| {
            let nodes = cluster.each::<2>()?;
            cluster.await_assembly(ASSEMBLY_MAX)?;
            let create = |node: &Node, number: usize| {
                let table = format!("{}{number}", node.name());
                node.application_sql(&format!("create table {table} (id int primary key)"))
            };
            // The last holder goes second, so each node is first in turn once.
            for (number, last_holder) in nodes.into_iter().enumerate() {
                create(last_holder, 2)?;
                cluster.eventually(seconds(30), "the lease is free", |_| {
                    ensure!(
                        last_holder
                            .sql("select pgaa.schema_lease_held()")?
                            .is_empty()
                    );
                    Ok(())
                })?;
                cluster.await_schema(last_holder)?;
                thread::scope(|scope| {
                    let other = scope.spawn(|| create(nodes[1], number));
                    create(nodes[0], number).and(other.join().ok().context("the thread panicked")?)
                })?;
            }
            for node in nodes {
                cluster.await_schema(node)?;
            }
            for node in nodes {
                let tables = node.application_sql(
                    "select string_agg(tablename, ' ' order by tablename) from pg_tables where schemaname = 'public'",
                )?;
                ensure!(tables == "a0 a1 a2 b0 b1 b2", "{tables}");
            }
            Ok(())
        })
    })
}
