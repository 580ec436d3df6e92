//! A subscription changes its node while the two nodes' histories of a row differ.

use super::{await_copies, await_tables, start_subscriber};
use crate::home::await_home;
use crate::upkeep::await_row;
use crate::writes::await_checked;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;

const TABLES: &str = "create table person (id int primary key, mail text unique); create table note (id int primary key, body text);
    create table log (what text)";

struct Subscribed<'a> {
    cluster: &'a Cluster,
    /// The first is the home, and the subscription starts there.
    members: [&'a Node; 3],
    host: &'a Node,
}

fn play_subscribed(settings: &str, scenario: impl FnOnce(&Subscribed) -> Result<()>) -> Result<()> {
    play_unstarted(4, |cluster| {
        let [a, b, c, host] = cluster.each()?;
        let mut members = [a, b, c];
        for node in members {
            node.configure_agent(&cluster.config(3))?;
            node.amend_agent(settings)?;
        }
        cluster.boot(&members)?;
        cluster.eventually(ASSEMBLY_MAX, "the mesh is ready", |it| {
            it.assembled_among(&members)
        })?;
        let home = await_home(cluster, &members)?;
        members.sort_by_key(|node| node.name() != home.name());
        home.application_sql(TABLES)?;
        home.sql("alter role app replication; create publication everything for all tables")?;
        cluster.await_schema_on(home, &members)?;
        start_subscriber(cluster, host, TABLES)?;
        host.sql(&format!(
            "create subscription reports connection '{}' publication everything",
            connection(home)
        ))?;
        await_tables(cluster, host)?;
        await_copies(cluster, &members, 1)?;
        scenario(&Subscribed {
            cluster,
            members,
            host,
        })
    })
}

fn connection(node: &Node) -> String {
    format!("host={} dbname=shop user=app", node.address())
}

impl Subscribed<'_> {
    fn pause(&self) -> Result<()> {
        self.host.sql("alter subscription reports disable")?;
        let has_stopped = "select from pg_stat_subscription where pid is null";
        await_row(self.cluster, self.host, has_stopped)
    }

    fn resume_on(&self, node: &Node) -> Result<()> {
        self.host
            .sql(&format!(
                "alter subscription reports connection '{}'; alter subscription reports enable",
                connection(node)
            ))
            .map(drop)
    }

    fn await_rows(&self, nodes: &[&Node], table: &str, expected: &str) -> Result<()> {
        let query = format!("select string_agg(t::text, ' ' order by t) from public.{table} as t");
        await_admin_answer(self.cluster, nodes, &query, expected).map(drop)
    }

    /// Waits until the subscriber has all that this node has committed.
    fn catch_up(&self, node: &Node, mark: &str) -> Result<()> {
        node.application_sql(&format!("insert into log values ('{mark}')"))?;
        let has_mark = format!("select from public.log where what = '{mark}'");
        await_row(self.cluster, self.host, &has_mark)
    }

    fn ensure_no_error(&self) -> Result<()> {
        let errors = std::fs::read_to_string(self.host.file("postgres.log"))?;
        ensure!(!errors.contains("duplicate key"), "{errors}");
        Ok(())
    }
}

#[test]
fn a_backlog_with_collisions_breaks_no_constraint_of_the_subscriber() -> Result<()> {
    play_subscribed("", |it| {
        let (cluster, all @ [a, b, _]) = (it.cluster, it.members);
        a.application_sql("insert into person values (1, 'one'), (2, 'two')")?;
        it.await_rows(&all, "person", "(1,one) (2,two)")?;
        cluster.net.isolate(b.name())?;
        b.application_sql(
            "insert into person values (3, 'early'); update person set mail = 'taken' where id = 1",
        )?;
        a.application_sql("insert into person values (4, 'early'), (5, 'late'); update person set mail = 'taken' where id = 2")?;
        b.application_sql("insert into person values (6, 'late')")?;
        it.await_rows(&[it.host], "person", "(1,one) (2,taken) (4,early) (5,late)")?;
        it.pause()?;
        cluster.net.heal()?;
        it.await_rows(&all, "person", "(1,one) (2,taken) (4,early) (6,late)")?;
        await_checked(cluster, &all)?;
        // A row that stays locked must not keep the others from the subscriber.
        let reader = Session::open(b)?;
        reader.query("begin; select from person where id = 4 for update")?;
        it.resume_on(b)?;
        it.catch_up(b, "moved")?;
        it.await_rows(&[it.host], "person", "(1,one) (2,taken) (6,late)")?;
        reader.query("commit")?;
        let expected = "(1,one) (2,taken) (4,early) (6,late)";
        it.await_rows(&[it.host], "person", expected)?;
        it.ensure_no_error()
    })
}

/// Runs these on both sides of a partition. The subscription gets those of the first node, and then stays paused.
fn diverge(it: &Subscribed, on_other: &str, on_first: &str) -> Result<()> {
    let (cluster, [a, b, _]) = (it.cluster, it.members);
    a.order(&["wait", "--for=converged"])?;
    cluster.net.isolate(b.name())?;
    b.application_sql(on_other)?;
    a.application_sql(on_first)?;
    it.catch_up(a, "diverged")?;
    it.pause()?;
    cluster.net.heal()?;
    let waited = a.ask_within(200, &["wait", "--for=repaired", "--timeout=3m"])?;
    ensure!(waited.status.success(), "{waited:?}");
    Ok(())
}

#[test]
fn contested_rows_change_their_keys_and_release_their_values_in_a_backlog() -> Result<()> {
    play_subscribed("", |it| {
        let all @ [a, b, _] = it.members;
        let large = "create table paper (id int8 primary key, title text unique, body text); alter table paper alter body set storage external";
        a.application_sql(large)?;
        it.host.sql(large)?;
        it.host
            .sql("alter subscription reports refresh publication")?;
        await_tables(it.cluster, it.host)?;
        a.application_sql(
            "insert into person values (1, 'one'); insert into note values (1, 'old')",
        )?;
        diverge(
            it,
            "insert into paper values (1, 'same', 'b'); update person set mail = 'lost'; update note set body = 'b'",
            "insert into paper values (2, 'same', repeat('a', 9000)); update person set mail = 'won'; delete from note;
             insert into note values (1, 'a'); insert into paper values (3, 'other', '')",
        )?;
        // The last two keys have the hashes of contested ones.
        b.application_sql(
            "update paper set id = 20, title = 'moved' where id = 2; update note set id = 10; insert into person values (2, 'lost');
             insert into paper values (4294967296, 'same', ''), (4294967299, 'twin', '')",
        )?;
        it.resume_on(b)?;
        let everywhere = [&all[..], &[it.host]].concat();
        it.await_rows(&everywhere, "person", "(1,won) (2,lost)")?;
        it.await_rows(&everywhere, "note", "(10,a)")?;
        let papers =
            "select string_agg(concat(id, title, length(body)), ' ' order by id) from public.paper";
        await_admin_answer(
            it.cluster,
            &everywhere,
            papers,
            "3other0 20moved9000 4294967296same0 4294967299twin0",
        )?;
        it.ensure_no_error()
    })
}

#[test]
fn withheld_rows_return_although_the_subscriber_keeps_reconnecting() -> Result<()> {
    play_subscribed("", |it| {
        let [_, b, _] = it.members;
        let import = |first: u32| {
            format!("insert into person select {first} + n, n from generate_series(1, 300) as n")
        };
        diverge(it, &import(0), &import(1000))?;
        for round in 0..6 {
            it.resume_on(b)?;
            b.application_sql(&format!(
                "update person set mail = mail || '.' where id % 6 = {round}"
            ))?;
            it.catch_up(b, &format!("round {round}"))?;
            it.pause()?;
        }
        it.resume_on(b)?;
        let changed = "select count(*), min(id), count(*) filter (where mail = (id - 1000) || '.') from public.person";
        await_admin_answer(it.cluster, &[b, it.host], changed, "300|1001|300")?;
        it.ensure_no_error()
    })
}

#[test]
fn repairs_of_the_former_and_of_the_present_node_reach_the_subscriber() -> Result<()> {
    play_subscribed("", |it| {
        let all @ [a, b, _] = it.members;
        a.application_sql("insert into note select generate_series(1, 3), 'right'")?;
        let expected = "(1,right) (2,right) (3,right)";
        it.await_rows(&all, "note", expected)?;
        b.application_sql("update note set body = body where id < 3")?;
        it.catch_up(b, "updated")?;
        a.sql_unsent("delete from note where id = 1")?;
        b.sql_unsent("delete from note where id = 3")?;
        it.catch_up(b, "damaged")?;
        it.await_rows(&[it.host], "note", "(2,right) (3,right)")?;
        it.pause()?;
        it.resume_on(b)?;
        it.catch_up(b, "moved")?;
        a.order(&["verify", "--repair", "note"])?;
        it.await_rows(&all, "note", expected)?;
        it.catch_up(b, "repaired")?;
        it.await_rows(&[it.host], "note", expected)?;
        it.ensure_no_error()
    })
}

#[test]
fn a_late_commit_without_a_key_arrives_once_from_its_authors_backlog() -> Result<()> {
    let one_writer = "[durability]\ncopies = 1\n[writes]\nmode = \"home\"\n";
    play_subscribed(one_writer, |it| {
        let (cluster, all @ [old, b, c]) = (it.cluster, it.members);
        it.pause()?;
        let session = Session::open(old)?;
        cluster.net.isolate(old.name())?;
        session.query("insert into log values ('late'); insert into note values (1, 'late')")?;
        let new = await_home(cluster, &[b, c])?;
        cluster.eventually(RECOVERY_MAX, "the new home writes", |_| {
            new.application_sql("insert into note values (2, 'new')")
                .map(drop)
        })?;
        cluster.net.heal()?;
        it.await_rows(&all, "note", "(1,late) (2,new)")?;
        it.resume_on(old)?;
        it.catch_up(new, "last")?;
        it.await_rows(&[it.host], "log", "(last) (late)")?;
        it.await_rows(&[it.host], "note", "(1,late) (2,new)")
    })
}
