//! The judge of the locks: clients on all nodes share accounts, a queue of jobs, unique names, parents and numbers, during a fault or a command.
//!
//! A round without a partition MUST end without any conflict, with the right sums, with each job done once, and with no orphan or
//! repeated number. After a partition the
//! nodes must agree, and any conflict needs an incident.

use super::{await_presence, block_stream, ensure_no_conflict, play_with_locks, write_everywhere};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result, bail};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::session::{Session, sqlstate};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, sleep};
use std::time::Duration;

const SCHEMA: &str = "
    create table account (branch int, id int, balance int, primary key (branch, id));
    create table entry (id uuid primary key default gen_random_uuid(), branch int, account int, amount int);
    create table job (id int primary key, is_done bool default false);
    create index on job (id) where not is_done;
    create table run (id uuid primary key default gen_random_uuid(), job int);
    create table parent (id serial primary key, name text unique);
    create table child (id serial primary key, parent int references parent on delete cascade);
    create table ticket (id serial primary key, guard text, number int)";

const ROWS: &str = "
    delete from account; delete from entry; delete from job; delete from run; truncate parent, child, ticket;
    insert into account select branch, id, 0 from generate_series(0, 2) branch, generate_series(0, 39) id;
    insert into job select generate_series(1, 3000)";

/// The accounts that differ from their entries, the sum of all, the jobs that have not run as often as they are done, the orphans, and
/// the numbers that were given twice, with their guards.
const ERRORS: &str = "
    select (select count(*) from account a where balance <> (select coalesce(sum(amount), 0) from entry where (branch, account) = (a.branch, a.id))),
           (select sum(balance) from account),
           (select count(*) from job left join (select job, count(*) from run group by 1) r on r.job = id where coalesce(count, 0) <> is_done::int),
           (select count(*) from child c where not exists (select from parent where id = c.parent)),
           (select coalesce(string_agg(t::text, ' '), '0') from (select guard, number, array_agg(id) from ticket group by 1, 2 having count(*) > 1) t)";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Nothing,
    EndLockWorker,
    EndConnections,
    RestartServer,
    Migrate,
    StallStream,
    ShortCut,
    KillAgent,
    Partition,
    Crash,
}

const EVENTS: [Event; 10] = [
    Event::Nothing,
    Event::EndLockWorker,
    Event::EndConnections,
    Event::RestartServer,
    Event::Migrate,
    Event::StallStream,
    Event::ShortCut,
    Event::KillAgent,
    Event::Partition,
    Event::Crash,
];

#[test]
fn clients_that_share_rows_on_all_nodes_lose_no_update() -> Result<()> {
    let mut seeds = crate::judge::seeds(0..EVENTS.len() as u64)?;
    play_with_locks(3, "", |cluster| {
        cluster.change_schema(SCHEMA)?;
        seeds.try_for_each(|seed| {
            run_round(cluster, seed)
                .with_context(|| format!("repeat it with JUDGE_SEEDS={seed}..{}", seed + 1))
        })
    })
}

fn run_round(cluster: &Cluster, seed: u64) -> Result<()> {
    let (all, mut random) = (cluster.all(), StdRng::seed_from_u64(seed));
    let (event, victim) = (
        EVENTS[seed as usize % EVENTS.len()],
        all[random.random_range(0..all.len())],
    );
    write_everywhere(cluster, all[random.random_range(0..all.len())], ROWS)?;
    let (is_over, commits) = (&AtomicBool::new(false), &[0; 3].map(AtomicU64::new));
    let await_commits = || {
        let before = commits.each_ref().map(|it| it.load(SeqCst));
        let have_committed = |_: &Cluster| {
            commits
                .iter()
                .zip(before)
                .all(|(it, before)| it.load(SeqCst) >= before + 40)
                .then_some(())
                .context("too few")
        };
        cluster
            .eventually(RECOVERY_MAX, "all nodes commit", have_committed)
            .map(drop)
    };
    let all = &all;
    thread::scope(|scope| {
        let start = |client: usize| {
            scope.spawn(move || {
                run_client(
                    (all[client % 3], client % 3),
                    seed * 6 + client as u64,
                    &commits[client % 3],
                    is_over,
                )
            })
        };
        let clients: Vec<_> = (0..6).map(start).collect();
        let outcome = await_commits()
            .and_then(|()| cause(cluster, event, victim, &await_commits))
            .and_then(|()| await_commits());
        is_over.store(true, SeqCst);
        clients
            .into_iter()
            .try_for_each(|it| it.join().ok().context("panicked")?)
            .and(outcome)
    })?;
    cluster.await_assembly(RECOVERY_MAX)?;
    await_presence(cluster)?;
    all.iter()
        .try_for_each(|it| write_everywhere(cluster, it, "select"))?;
    if matches!(event, Event::Partition | Event::Crash) {
        settle_conflicts(cluster)?;
    } else {
        ensure_no_conflict(cluster)?;
        await_answer(cluster, all, ERRORS, "0|0|0|0|0")?;
    }
    println!(
        "seed {seed}: {event:?} on {}, commits {commits:?}: ok",
        victim.name()
    );
    Ok(())
}

fn cause(
    cluster: &Cluster,
    event: Event,
    victim: &Node,
    await_commits: &dyn Fn() -> Result<()>,
) -> Result<()> {
    let end = |which: &str| {
        victim
            .sql(&format!(
                "select pg_terminate_backend(pid) from pg_stat_activity where {which}"
            ))
            .map(drop)
    };
    match event {
        Event::Nothing => await_commits(),
        Event::EndLockWorker => end("backend_type = 'pgaa lock worker'"),
        Event::EndConnections => end("application_name = 'pgaa locks' or usename = 'app'"),
        Event::RestartServer => victim
            .stop_postgres()
            .and_then(|()| victim.start_postgres()),
        Event::Migrate => victim
            .application_sql("alter table account add note text")
            .and_then(|_| victim.application_sql("alter table account drop note"))
            .map(drop),
        Event::StallStream => block_stream(victim, "run")?
            .query("select pg_sleep(4); commit")
            .map(drop),
        Event::ShortCut => {
            cluster.net.isolate(victim.name())?;
            sleep(Duration::from_millis(300));
            cluster.net.heal()
        }
        Event::KillAgent => victim
            .kill9_agent()
            .and_then(|()| await_commits())
            .and_then(|()| victim.start_agent()),
        Event::Partition => cluster
            .net
            .isolate(victim.name())
            .and_then(|()| await_commits())
            .and_then(|()| cluster.net.heal()),
        Event::Crash => {
            victim.kill9_all()?;
            sleep(seconds(4));
            victim.start_postgres().and_then(|()| victim.start_agent())
        }
    }
}

/// Checks that the nodes agree and that each table with a conflict has an incident, and forgets both.
fn settle_conflicts(cluster: &Cluster) -> Result<()> {
    let all = cluster.all();
    let digest = "select (select md5(string_agg(a::text, '' order by a)) from account a), (select count(*) from job where is_done)";
    cluster.eventually(RECOVERY_MAX, "the nodes agree", |_| {
        await_answer(cluster, &all, digest, &all[0].application_sql(digest)?)
    })?;
    let silent = "select distinct object_name from pgaa.conflict_history where concurrent
                  except select split_part(relation, '.', 2) from pgaa.incident i where not exists (select from pgaa.incident_decision where id = i.id)";
    await_admin_answer(cluster, &all, silent, "")?;
    if all[0].sql("select count(*) from pgaa.open_incidents()")? == "0" {
        // Numbers that both sides have given are no violation that the database knows of.
        await_answer(
            cluster,
            &all,
            &format!("select a, b, c, d from ({ERRORS}) e (a, b, c, d)"),
            "0|0|0|0",
        )?;
    } else {
        all[0].order(&["conflict", "accept", "--all"])?;
    }
    all.iter()
        .try_for_each(|it| it.sql("delete from pgaa.conflict_history").map(drop))
}

/// Most transfers stay in the node's own branch. Some lock their accounts in any order, and so meet deadlocks.
fn random_transaction(random: &mut StdRng, branch: usize) -> String {
    if random.random_bool(0.3) {
        return guarded_transaction(random);
    } else if random.random_bool(0.3) {
        return "with next as (select id from job where not is_done order by id limit 1 for update skip locked),
                     done as (update job set is_done = true where id = (table next) returning id)
                insert into run (job) table done"
            .to_owned();
    }
    let mut account = || {
        if random.random_bool(0.7) {
            (branch, random.random_range(0..40))
        } else {
            (random.random_range(0..3), random.random_range(0..3))
        }
    };
    let mut accounts = [(account(), 7), (account(), -7)];
    if random.random_bool(0.98) {
        accounts.sort_unstable();
    }
    let (reads_first, level) = (
        random.random_bool(0.3),
        if random.random_bool(0.2) {
            "repeatable read"
        } else {
            "read committed"
        },
    );
    let book = |((branch, id), amount): ((usize, i32), i32)| {
        let row = format!("(branch, id) = ({branch}, {id})");
        // The lock alone must make the earlier holders' entries visible.
        let balance = if reads_first {
            format!("(select sum(amount) from entry where (branch, account) = ({branch}, {id}))")
        } else {
            format!("balance + {amount}")
        };
        let lock = if reads_first {
            format!("select from account where {row} for update;")
        } else {
            String::new()
        };
        format!(
            "{lock} insert into entry (branch, account, amount) values ({branch}, {id}, {amount}); update account set balance = {balance} where {row};"
        )
    };
    format!(
        "set transaction isolation level {level}; {}",
        accounts.map(book).concat()
    )
}

/// Relies on a constraint, an advisory lock, a table lock or the isolation level.
fn guarded_transaction(random: &mut StdRng) -> String {
    let name = random.random_range(0..8);
    let take = |guard: &str| {
        format!(
            "insert into ticket (guard, number) select '{guard}', count(*) from ticket where guard = '{guard}'"
        )
    };
    match random.random_range(0..20) {
        0..4 => format!("insert into parent (name) values ('{name}') on conflict do nothing"),
        4..9 => format!("insert into child (parent) select id from parent where name = '{name}'"),
        9..12 => format!("delete from parent where name = '{name}'"),
        12..16 => format!(
            "select pg_advisory_xact_lock({name}); {}",
            take(&name.to_string())
        ),
        16 => format!("lock ticket in share row exclusive mode; {}", take("table")),
        _ => format!(
            "set transaction isolation level serializable; {}",
            take("serializable")
        ),
    }
}

fn run_client(
    (node, branch): (&Node, usize),
    seed: u64,
    commits: &AtomicU64,
    is_over: &AtomicBool,
) -> Result<()> {
    let (mut random, mut kept) = (StdRng::seed_from_u64(seed), None);
    while !is_over.load(SeqCst) {
        sleep(Duration::from_millis(random.random_range(0..20)));
        let Some(session) = kept.take().or_else(|| Session::open(node).ok()) else {
            continue;
        };
        match session.query(&random_transaction(&mut random, branch)) {
            Ok(_) => _ = commits.fetch_add(1, SeqCst),
            Err(error) => match sqlstate(&error) {
                Some("40001" | "40P01" | "23503") => {}
                None | Some("57P01" | "57P02") => continue,
                Some(_) => bail!(error),
            },
        }
        kept = Some(session);
    }
    Ok(())
}
