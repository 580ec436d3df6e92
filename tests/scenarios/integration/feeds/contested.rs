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
