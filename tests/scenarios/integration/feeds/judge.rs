//! The judge of feeds: a subscription and `pg_recvlogical` read through HAProxy, while two writers contend for rows and the nodes
//! fail. Both must end with the mesh's rows, and the subscription must get each event once.

use super::{await_copies, await_tables, received, replay, start_reader, start_subscriber};
use crate::failover::configure_routing;
use crate::home::await_home;
use crate::judge::seeds;
use crate::upkeep::await_row;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_base::clock::Clocks;
use pgaa_harness::balancer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, sleep};
use std::time::Duration;

/// Nothing but the feed keeps a row of `log` from arriving twice.
const TABLES: &str = "create table event (id int primary key, writer int); create table log (id int, writer int);
    create table item (id int primary key, writer int); create table tally (id int primary key, n int not null)";
const COMMENTS: &str =
    "comment on table item is '@row_locks(off)'; comment on column tally.n is '@merge(add)'";
const KEYED: [(&str, &str); 3] = [("event", "writer"), ("item", "writer"), ("tally", "n")];

/// One of the blocks of SQL on the manual's page.
fn manual_sql(index: usize) -> Result<&'static str> {
    let mut blocks = include_str!("../../../../docs/feeds.md")
        .split("```sql")
        .skip(1);
    let block = blocks.nth(index).and_then(|it| it.split("```").next());
    block.context("the page lacks a block")
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Move,
    Crash,
    /// The consumers still reach the home, which commits what no other node gets.
    Isolate,
    /// The subscription is off during a partition and a move, so it crosses both with a backlog.
    Backlog,
    /// The subscription copies one more table.
    AddTable,
    CleanStop,
    Reconnect,
    Replace,
    Reinit,
}

/// The first seeds take them in this order.
const STEPS: [Step; 9] = {
    use Step::{AddTable, Backlog, CleanStop, Crash, Isolate, Move, Reconnect, Reinit, Replace};
    [
        Move, AddTable, Crash, Backlog, Isolate, CleanStop, Reconnect, Replace, Reinit,
    ]
};

struct Trial<'a> {
    cluster: &'a Cluster,
    members: [&'a Node; 3],
    /// It has HAProxy, the subscriber and `pg_recvlogical`.
    host: &'a Node,
    settings: &'a str,
    clocks: Clocks,
}

#[test]
fn consumers_end_with_the_rows_of_two_writers() -> Result<()> {
    judge("[durability]\ncopies = 1\n", 0..5)
}

#[test]
fn consumers_end_with_the_rows_of_one_writer_and_its_late_commits() -> Result<()> {
    judge(
        "[durability]\ncopies = 1\n[writes]\nmode = \"home\"\n",
        2..5,
    )
}

fn judge(settings: &str, default: std::ops::Range<u64>) -> Result<()> {
    play_unstarted(4, |cluster| {
        let [a, b, c, host] = cluster.each()?;
        let trial = Trial {
            cluster,
            members: [a, b, c],
            host,
            settings,
            clocks: Clocks::start(),
        };
        trial.assemble()?;
        let _haproxy = balancer::start_haproxy(balancer::EXAMPLE, host, &trial.members)?;
        trial.subscribe()?;
        let _reader = start_reader(host, host, &["--username=reader"])?;
        let is_writing = AtomicBool::new(true);
        thread::scope(|scope| {
            for writer in 0..2 {
                let (trial, is_writing) = (&trial, &is_writing);
                scope.spawn(move || trial.write(writer, is_writing));
            }
            let outcome =
                seeds(default).and_then(|mut all| all.try_for_each(|seed| trial.run_step(seed)));
            is_writing.store(false, Relaxed);
            outcome
        })?;
        cluster.eventually(seconds(120), "the consumers have the mesh's rows", |_| {
            trial.compare()
        })?;
        let inserts = received(host).matches("table public.log: INSERT").count();
        println!(
            "{} events; pg_recvlogical got {inserts}",
            host.sql("select count(*) from log")?
        );
        Ok(())
    })
}

impl Trial<'_> {
    fn configure(&self, node: &Node) -> Result<()> {
        node.configure_agent(&self.cluster.config(3))?;
        configure_routing(node)?;
        node.amend_agent(self.settings)
    }

    fn assemble(&self) -> Result<()> {
        self.members
            .iter()
            .try_for_each(|node| self.configure(node))?;
        self.cluster.boot(&self.members)?;
        self.await_mesh()?;
        let home = self.home()?;
        home.application_sql(&format!("{TABLES}; {COMMENTS}"))?;
        home.sql(manual_sql(0)?)?;
        // Its LSNs are then far from those of the others.
        home.sql("select pg_logical_emit_message(false, 'x', ''), pg_switch_wal()")?;
        home.sql("select from pg_create_logical_replication_slot('events', 'test_decoding')")?;
        self.cluster.await_schema_on(home, &self.members)
    }

    fn subscribe(&self) -> Result<()> {
        let host = self.host;
        start_subscriber(self.cluster, host, TABLES)?;
        let create = &manual_sql(1)?.replace("host=balancer", "host=127.0.0.1");
        self.cluster
            .eventually(RECOVERY_MAX, "it subscribes", |_| {
                host.sql(create).map(drop)
            })?;
        await_tables(self.cluster, host)
    }

    fn await_mesh(&self) -> Result<()> {
        let is_whole = |cluster: &Cluster| cluster.assembled_among(&self.members);
        self.cluster
            .eventually(ASSEMBLY_MAX, "the mesh is whole", is_whole)
            .map(drop)
    }

    fn home(&self) -> Result<&Node> {
        await_home(self.cluster, &self.members)
    }

    /// Both writers use the same few keys, which change with the time. So no later write hides a wrong row.
    fn write(&self, writer: usize, is_writing: &AtomicBool) {
        let mut random = StdRng::seed_from_u64(writer as u64);
        let (mut place, mut session) = (writer, None);
        for id in (writer..)
            .step_by(2)
            .take_while(|_| is_writing.load(Relaxed))
        {
            sleep(Duration::from_millis(40));
            let key = self.clocks.mono().0 / 1000 + random.random_range(0..3);
            let change = match random.random_range(0..4) {
                0 => format!("delete from item where id = {key}"),
                _ => format!(
                    "insert into item values ({key}, {id}) on conflict (id) do update set writer = {id}"
                ),
            };
            let statements = format!(
                "insert into event values ({id}, {writer}); insert into log values ({id}, {writer}); {change};
                 insert into tally values ({key}, 1) on conflict (id) do update set n = tally.n + 1"
            );
            let open = || Session::open(self.members[place % 3]).ok();
            session = session
                .or_else(open)
                .filter(|it| it.query(&statements).is_ok());
            place += usize::from(session.is_none());
        }
    }

    fn run_step(&self, seed: u64) -> Result<()> {
        let mut random = StdRng::seed_from_u64(seed);
        let step = STEPS
            .get(usize::try_from(seed)?)
            .or_else(|| STEPS.choose(&mut random));
        let step = *step.context("no step")?;
        await_copies(self.cluster, &self.members, 2)?;
        let home = self.home()?;
        let mut others = Vec::from_iter(
            self.members
                .into_iter()
                .filter(|it| it.name() != home.name()),
        );
        others.rotate_left(random.random_range(0..2));
        let began = self.clocks.mono();
        let pause = Duration::from_millis(random.random_range(200..4000));
        self.perform((step, seed), home, &others, pause)
            .with_context(|| format!("seed {seed}: {step:?}"))?;
        self.await_mesh()?;
        self.await_progress(self.home()?)?;
        println!(
            "seed {seed}: {step:?} of {}, {} s",
            home.name(),
            self.clocks.mono().since(began).as_secs()
        );
        Ok(())
    }

    fn perform(
        &self,
        (step, seed): (Step, u64),
        home: &Node,
        others: &[&Node],
        pause: Duration,
    ) -> Result<()> {
        let (cluster, host) = (self.cluster, self.host);
        let cut_off = || {
            others
                .iter()
                .try_for_each(|it| cluster.net.cut(home.name(), it.name()))
        };
        let await_successor = || self.await_progress(await_home(cluster, others)?);
        match step {
            Step::Move => self.move_home(others[0]),
            Step::Crash | Step::Isolate | Step::Replace => {
                if matches!(step, Step::Isolate) {
                    cut_off()?;
                    sleep(pause);
                }
                home.kill9_all()?;
                cluster.net.heal()?;
                await_successor()?;
                if matches!(step, Step::Replace) {
                    cluster.eventually(RECOVERY_MAX, "it is removed", |_| others[0].order(&["node", "remove", home.name()]).map(drop))?;
                    home.replace_disk(&cluster.config(3))?;
                    self.configure(home)?;
                }
                cluster.boot(&[home])?;
                self.await_mesh()?;
                await_copies(cluster, &self.members, 2)?;
                self.move_home(home)
            }
            Step::Backlog => {
                host.sql("alter subscription reports disable")?;
                cut_off()?;
                sleep(pause + seconds(4));
                cluster.net.heal()?;
                self.await_mesh()?;
                self.move_home(others[0])?;
                host.sql("alter subscription reports enable").map(drop)
            }
            Step::AddTable => {
                let create = format!("create table added_{seed} (id int primary key)");
                home.application_sql(&format!("{create}; insert into added_{seed} values (1)"))?;
                host.sql(&create)?;
                host.sql("alter subscription reports refresh publication")?;
                home.application_sql(&format!("insert into added_{seed} values (2)"))?;
                await_tables(self.cluster, host)?;
                home.application_sql(&format!("insert into added_{seed} values (3)"))?;
                await_row(cluster, host, &format!("select from added_{seed} having sum(id) = 6"))
            }
            Step::CleanStop => {
                home.stop_postgres()?;
                await_successor()?;
                home.start_postgres()
            }
            Step::Reconnect => home.sql("select pg_terminate_backend(pid) from pg_stat_replication where usename = 'reader'").map(drop),
            Step::Reinit => {
                let node = others[0];
                let table = node.sql("select 'public.event'::regclass::oid")?;
                cluster.eventually(RECOVERY_MAX, "it starts", |_| node.order(&["node", "reinit", node.name()]).map(drop))?;
                await_row(cluster, node, &format!("select where to_regclass('public.event')::oid <> {table}"))?;
                self.await_mesh()?;
                await_copies(cluster, &self.members, 2)?;
                self.move_home(node)
            }
        }
    }

    fn move_home(&self, target: &Node) -> Result<()> {
        let is_home = |_: &Cluster| {
            if self.home()?.name() != target.name() {
                target.order(&["home", "move", target.name()])?;
            }
            Ok(())
        };
        self.cluster
            .eventually(RECOVERY_MAX, "the home moves", is_home)
            .map(drop)
    }

    /// Waits until both consumers have got a new commit of this node.
    fn await_progress(&self, home: &Node) -> Result<()> {
        let id = -i64::try_from(self.clocks.mono().0)?;
        let insert = format!("insert into event values ({id}, 2) on conflict do nothing");
        self.cluster
            .eventually(RECOVERY_MAX, "the home writes", |_| {
                home.application_sql(&insert).map(drop)
            })?;
        await_row(
            self.cluster,
            self.host,
            &format!("select from event where id = {id}"),
        )?;
        let has_it = |_: &Cluster| {
            ensure!(received(self.host).contains(&format!(":{id} ")));
            Ok(())
        };
        self.cluster
            .eventually(RECOVERY_MAX, "pg_recvlogical continues", has_it)
            .map(drop)
    }

    fn compare(&self) -> Result<()> {
        let text = received(self.host);
        for (table, column) in KEYED.into_iter().chain([("log", "writer")]) {
            let query = format!(
                "select string_agg(id || ' ' || {column}, ',' order by id) from public.{table}"
            );
            let expected = self.members[0].sql(&query)?;
            ensure!(!expected.is_empty(), "{table} is empty");
            let readers = self.members[1..].iter().chain([&self.host]);
            let mut answers = readers
                .map(|node| Ok((node.name(), node.sql(&query)?)))
                .collect::<Result<Vec<_>>>()?;
            answers.push(("pg_recvlogical", replay(&text, table)?));
            for (name, rows) in answers {
                ensure!(
                    rows == expected,
                    "{table} of {name}: {}",
                    describe_difference(&expected, &rows)
                );
            }
        }
        Ok(())
    }
}

fn describe_difference(expected: &str, found: &str) -> String {
    let [expected, found] = [expected, found].map(|rows| Vec::from_iter(rows.split(',')));
    let missing = |all: &[&str], among: &[&str]| {
        let among = BTreeSet::from_iter(among);
        Vec::from_iter(
            all.iter()
                .filter(|it| !among.contains(it))
                .take(20)
                .copied(),
        )
        .join(",")
    };
    format!(
        "{} rows instead of {}; it lacks [{}], and has [{}]",
        found.len(),
        expected.len(),
        missing(&expected, &found),
        missing(&found, &expected)
    )
}
