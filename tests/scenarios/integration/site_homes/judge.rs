//! The judge of late commits: two or three faults overlap, while clients try to transfer money on every server.
//!
//! No reader may see a part of a transfer. Each acknowledged one must end on all servers once, or else be an incident that holds its rows.

use super::{play_with, run_as, session_of};
use crate::judge::seeds;
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::session::sqlstate;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, sleep};
use std::time::Duration;

/// Each site has a hundred accounts. `journal` has no key, and all sites add to `tally`.
const TABLES: &str = "create table account (id int primary key, balance int not null); insert into account select generate_series(0, 199), 100;
    create table transfer (id bigint primary key, source int references account, target int references account);
    create table journal (transfer bigint);
    create table tally (id int primary key, transfers int not null); comment on column tally.transfers is '@merge(add)';
    insert into tally values (1, 0); grant all on account, transfer, journal, tally to public";

/// Empty unless the other tables contradict `transfer`.
const DAMAGE: &str = "
    with moved as (select source as id, -1 as amount from transfer union all select target, 1 from transfer)
    select 'account ' || id from account left join moved using (id) group by id having balance <> 100 + coalesce(sum(amount), 0)
     union all select 'journal ' || id from ((select id from transfer except all table journal)
                                   union all (table journal except all select id from transfer)) as odd
     union all select 'tally ' || transfers from tally where transfers <> (select count(*) from transfer)";

/// The transfers that an open incident holds with all their five changes.
const WITHDRAWN: &str = "select max(w.new_row ->> 'transfer') from pgaa.withdrawn_change as w join pgaa.open_incidents() as i on i.id = w.incident
    group by i.id having count(*) = 5";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Isolated,
    /// Only its link to the next server.
    LinkCut,
    Crash,
    AgentKilled,
    Frozen,
    /// It takes the home of the first site by force.
    Forced,
    /// It is emptied, and joins again.
    Reinitialised,
}

#[derive(Debug, Clone, Copy)]
struct Event {
    fault: Fault,
    server: usize,
    start_ms: u64,
    length_ms: u64,
}

/// The first fault hits the home of the first site. Each further one begins before the previous one has ended.
fn draw_events(seed: u64, home: usize, is_manual: bool) -> Result<Vec<Event>> {
    use Fault::{AgentKilled, Crash, Forced, Frozen, Isolated, LinkCut, Reinitialised};
    let (mut random, mut events, mut start_ms) = (StdRng::seed_from_u64(seed), Vec::new(), 500);
    for index in 0..random.random_range(2..=3) {
        let (faults, server): (&[Fault], _) = match index {
            0 => (&[Isolated, Isolated, Isolated, Crash, Frozen], home),
            1 if is_manual => (&[Forced], (home + random.random_range(1..3)) % 3),
            _ => (
                &[
                    Isolated,
                    Isolated,
                    LinkCut,
                    Crash,
                    AgentKilled,
                    Frozen,
                    Forced,
                    Reinitialised,
                ],
                random.random_range(0..3),
            ),
        };
        let (fault, length_ms) = (
            *faults.choose(&mut random).context("no fault")?,
            random.random_range(4000..8000),
        );
        events.push(Event {
            fault,
            server,
            start_ms,
            length_ms,
        });
        start_ms += random.random_range(length_ms / 2..length_ms);
    }
    Ok(events)
}

/// The clients' knowledge of their transfers.
#[derive(Default)]
struct Answers {
    acknowledged: BTreeSet<u64>,
    refused: BTreeSet<u64>,
}

struct Trial<'a> {
    cluster: &'a Cluster,
    servers: &'a [&'a Node],
    /// One fault at a time stops and starts a server's processes.
    processes: [Mutex<()>; 3],
    next_id: AtomicU64,
    is_over: AtomicBool,
}

impl Trial<'_> {
    fn inject(&self, event: Event) -> Result<()> {
        let (server, net) = (self.servers[event.server], &self.cluster.net);
        let others = [1, 2].map(|step| self.servers[(event.server + step) % 3].name());
        sleep(Duration::from_millis(event.start_ms));
        let _alone = matches!(
            event.fault,
            Fault::Crash | Fault::AgentKilled | Fault::Frozen
        )
        .then(|| self.processes[event.server].lock());
        // Beside a fault, a command may be refused.
        let order = |arguments: &[&str]| server.ask_within(10, arguments).map(drop);
        match event.fault {
            Fault::Isolated => others
                .iter()
                .try_for_each(|it| net.cut(server.name(), it))?,
            Fault::LinkCut => net.cut(server.name(), others[0])?,
            Fault::Crash => server.kill9_postmaster()?,
            Fault::AgentKilled => server.kill9_agent()?,
            Fault::Frozen => server.freeze()?,
            Fault::Forced => {
                return order(&["home", "move", server.name(), "--site", "site0", "--force"]);
            }
            Fault::Reinitialised => return order(&["node", "reinit", server.name()]),
        }
        sleep(Duration::from_millis(event.length_ms));
        match event.fault {
            Fault::Crash => server.start_postgres(),
            Fault::AgentKilled => server.start_agent(),
            Fault::Frozen => server.thaw(),
            Fault::Isolated | Fault::LinkCut | Fault::Forced | Fault::Reinitialised => others
                .iter()
                .try_for_each(|it| net.reconnect(server.name(), it)),
        }
    }

    /// Transfers within a site's accounts while this server takes its writes, and reads their sum in any case.
    fn run_client(&self, site: usize, server: &Node) -> Result<Answers> {
        let (mut answers, mut random) = (
            Answers::default(),
            StdRng::seed_from_u64(self.next_id.fetch_add(1, SeqCst)),
        );
        while !self.is_over.load(SeqCst) {
            let session = session_of(site, server).map(|it| it.with_timeout(seconds(10)));
            while let Ok(session) = &session
                && !self.is_over.load(SeqCst)
                && let Ok(state) = session.text(
                    "select sum(balance), current_setting('transaction_read_only') from account",
                )
            {
                ensure!(
                    state.starts_with("20000|"),
                    "{} has shown the sum {state}",
                    server.name()
                );
                if state.ends_with("on") {
                    sleep(Duration::from_millis(200));
                    continue;
                }
                let (id, source) = (
                    self.next_id.fetch_add(1, SeqCst),
                    site * 100 + random.random_range(0..50),
                );
                let target = site * 100 + random.random_range(50..100);
                match session.text(&format!(
                    "update account set balance = balance - 1 where id = {source}; update account set balance = balance + 1 where id = {target};
                     insert into transfer values ({id}, {source}, {target}); insert into journal values ({id}); update tally set transfers = transfers + 1"
                )) {
                    Ok(_) => answers.acknowledged.insert(id),
                    Err(error) if matches!(sqlstate(&error), Some("25006" | "40001" | "40P01")) => answers.refused.insert(id),
                    Err(_) => break,
                };
                sleep(Duration::from_millis(random.random_range(0..120)));
            }
            sleep(Duration::from_millis(300));
        }
        Ok(answers)
    }

    /// The server that takes the writes of a site.
    fn await_home(&self, site: usize) -> Result<usize> {
        let home = Cell::new(0);
        self.cluster
            .eventually(RECOVERY_MAX * 2, "the site has one home", |_| {
                let writes = |it: &usize| {
                    run_as(site, self.servers[*it], "show transaction_read_only")
                        .is_ok_and(|it| it == "off")
                };
                let homes: Vec<_> = (0..3).filter(writes).collect();
                ensure!(homes.len() == 1, "site {site} writes on {homes:?}");
                home.set(homes[0]);
                Ok(())
            })?;
        Ok(home.get())
    }

    fn await_recovery(&self) -> Result<()> {
        self.cluster
            .eventually(RECOVERY_MAX * 4, "the servers replicate", |it| {
                it.assembled_among(self.servers)
            })?;
        (0..2).try_for_each(|site| self.await_home(site).map(drop))
    }

    fn play(&self, events: &[Event]) -> Result<Answers> {
        self.is_over.store(false, SeqCst);
        thread::scope(|scope| {
            let places = self
                .servers
                .iter()
                .flat_map(|server| [0, 0, 1].map(|site| (site, *server)));
            let clients: Vec<_> = places
                .map(|(site, server)| scope.spawn(move || self.run_client(site, server)))
                .collect();
            let faults: Vec<_> = events
                .iter()
                .map(|event| scope.spawn(|| self.inject(*event)))
                .collect();
            let injected = faults
                .into_iter()
                .try_for_each(|it| it.join().ok().context("a fault has panicked")?);
            let recovered = injected.and_then(|()| self.await_recovery());
            self.is_over.store(true, SeqCst);
            let mut all = Answers::default();
            for client in clients {
                let answers = client.join().ok().context("a client has panicked")??;
                all.acknowledged.extend(answers.acknowledged);
                all.refused.extend(answers.refused);
            }
            recovered.map(|()| all)
        })
    }

    /// Returns how many transfers are withdrawn.
    fn check(&self, answers: &Answers) -> Result<usize> {
        let numbers = |text: String| {
            text.lines()
                .map(str::parse)
                .collect::<Result<BTreeSet<u64>, _>>()
        };
        let count = Cell::new(0);
        self.cluster.eventually(
            RECOVERY_MAX * 2,
            "all servers have the right transfers",
            |_| {
                let mut outcomes = Vec::new();
                for server in self.servers {
                    let name = server.name();
                    ensure!(
                        server.sql("select count(*) from pgaa.pending_commits()")? == "0",
                        "{name} has pending commits"
                    );
                    let damage = server.application_sql(DAMAGE)?;
                    ensure!(damage.is_empty(), "{name}: {damage}");
                    let (kept, withdrawn) = (
                        numbers(server.application_sql("select id from transfer")?)?,
                        numbers(server.sql(WITHDRAWN)?)?,
                    );
                    let wrong: Vec<_> = answers
                        .acknowledged
                        .iter()
                        .filter(|it| kept.contains(it) == withdrawn.contains(it))
                        .collect();
                    ensure!(
                        wrong.is_empty(),
                        "{name}: {wrong:?} are both kept and withdrawn, or neither"
                    );
                    ensure!(
                        kept.is_disjoint(&answers.refused),
                        "{name} has a transfer that was refused"
                    );
                    count.set(withdrawn.len());
                    outcomes.push((kept, withdrawn));
                }
                ensure!(
                    outcomes.iter().all(|it| *it == outcomes[0]),
                    "the servers differ"
                );
                Ok(())
            },
        )?;
        Ok(count.get())
    }

    fn run_round(&self, seed: u64, copies: u8, is_manual: bool) -> Result<()> {
        let events = draw_events(seed, self.await_home(0)?, is_manual)?;
        println!("seed {seed}: {events:?}");
        let answers = self.play(&events)?;
        let withdrawn = self.check(&answers)?;
        let is_forced = events.iter().any(|it| it.fault == Fault::Forced);
        ensure!(
            withdrawn == 0 || copies == 1 || is_forced,
            "{withdrawn} commits with a copy were withdrawn"
        );
        ensure!(!answers.acknowledged.is_empty(), "nothing was written");
        println!(
            "seed {seed}: ok, {} acknowledged, {withdrawn} withdrawn",
            answers.acknowledged.len()
        );
        let accepts = |_: &Cluster| {
            self.servers[0]
                .order(&["conflict", "accept", "--all"])
                .map(drop)
        };
        self.cluster
            .eventually(RECOVERY_MAX * 2, "the incidents are accepted", accepts)?;
        await_admin_answer(
            self.cluster,
            self.servers,
            "select count(*) from pgaa.open_incidents()",
            "0",
        )
    }
}

/// Even seeds fail over automatically, and odd ones by force. Each kind runs on one mesh, and on a new one after each failure.
fn run_rounds(copies: u8) -> Result<()> {
    let mut failed = Vec::new();
    for (failover, is_manual) in [("auto", false), ("manual", true)] {
        let settings = format!(
            "[durability]\ncopies = {copies}\nconfirm = \"stored\"\n[writes]\nsite_failover = \"{failover}\""
        );
        let mut seeds = seeds(0..4)?
            .filter(|seed| (seed % 2 == 1) == is_manual)
            .peekable();
        while seeds.peek().is_some() {
            let mut current = None;
            let outcome = play_with(3, &settings, |cluster, servers| {
                servers[0].application_sql(TABLES)?;
                await_answer(cluster, servers, "select count(*) from tally", "1")?;
                let trial = Trial {
                    cluster,
                    servers,
                    processes: Default::default(),
                    next_id: 0.into(),
                    is_over: false.into(),
                };
                seeds.try_for_each(|seed| {
                    current = Some(seed);
                    trial
                        .run_round(seed, copies, is_manual)
                        .inspect_err(|error| println!("seed {seed}: FAILED: {error:#}"))
                })
            });
            if let Err(error) = outcome {
                failed.push(current.ok_or(error)?);
            }
        }
    }
    ensure!(
        failed.is_empty(),
        "these seeds failed: {failed:?}. JUDGE_SEEDS=N..M repeats them"
    );
    Ok(())
}

#[test]
fn each_commit_stays_or_is_an_incident_with_one_copy() -> Result<()> {
    run_rounds(1)
}

#[test]
fn each_commit_stays_or_is_an_incident_with_two_copies() -> Result<()> {
    run_rounds(2)
}
