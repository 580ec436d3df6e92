//! The judge of sick nodes: while one stalls or crawls, commits go on, none that has returned is lost, and no two nodes write at once.

use crate::home::{HOME_MODE, await_home};
use crate::{RECOVERY_MAX, seconds, spool};
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::power::Machine;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::{Session, sqlstate};
use pgaa_harness::sickness::{Fault, REPORT};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{self, sleep};
use std::time::Duration;

/// Two writers would draw one number twice.
const DRAW: &str = "with next as (update counter set last = last + 1 returning last)
    insert into item select last, repeat('x', 1900) from next returning id";

/// One scenario for each fault, so that they can run side by side.
macro_rules! scenarios {
    ($($name:ident: $fault:ident,)*) => {
        const _: [Fault; Fault::ALL.len()] = [$(Fault::$fault),*];
        $(
            #[test]
            fn $name() -> Result<()> {
                run_seeds_of(Fault::$fault)
            }
        )*
    };
}

scenarios! {
    commits_go_on_beside_a_hung_disk: HungDisk,
    commits_go_on_beside_a_wrong_mtu: WrongMtu,
    commits_go_on_beside_a_frozen_node: Frozen,
    commits_go_on_beside_stopped_senders: StoppedSenders,
    commits_go_on_beside_a_deaf_node: Deaf,
    commits_go_on_beside_a_flapping_link: Flapping,
    commits_go_on_beside_a_slow_disk: SlowDisk,
    commits_go_on_beside_a_slow_processor: SlowProcessor,
    commits_go_on_beside_a_thin_link: ThinLink,
    commits_go_on_beside_a_lossy_link: LossyLink,
    commits_go_on_beside_a_busy_node: Busy,
}

/// Each seed runs the fault: on the home, on another node, and on the home again. A busy home runs a long write the first time, and
/// has to hand over the second time.
fn run_seeds_of(fault: Fault) -> Result<()> {
    super::seeds(if fault == Fault::Busy { 0..3 } else { 0..1 })?.try_for_each(|seed| {
        let round = seed % 3;
        let (is_home, has_long_write) = (round != 1, round == 0 && fault == Fault::Busy);
        let outcome = play_unstarted(3, |cluster| run(cluster, fault, is_home, has_long_write));
        println!(
            "seed {seed}: {fault:?}, on the home: {is_home}: {}",
            if outcome.is_ok() { "ok" } else { "FAILED" }
        );
        outcome.with_context(|| format!("repeat it with JUDGE_SEEDS={seed}..{}", seed + 1))
    })
}

fn run(cluster: &Cluster, fault: Fault, is_home: bool, has_long_write: bool) -> Result<()> {
    let machines = cluster
        .nodes()
        .iter()
        .map(Machine::new)
        .collect::<Result<Vec<_>>>()?;
    let all @ [home, second, third] = spool::start(cluster, HOME_MODE)?;
    home.application_sql(
        "create table counter (id int primary key, last int); insert into counter values (1, 0)",
    )?;
    cluster.await_schema(home)?;
    let (victim, healthy) = if is_home {
        (home, [second, third])
    } else {
        (third, [home, second])
    };
    let machine = machines
        .iter()
        .find(|it| it.node.name() == victim.name())
        .context("no machine")?;
    let (drawn, is_over) = (&Mutex::new(Vec::new()), &AtomicBool::new(false));
    let await_commits = |count: usize| {
        let wanted = drawn.lock().len() + count;
        cluster
            .eventually(seconds(30), "commits return", |_| {
                (drawn.lock().len() >= wanted)
                    .then_some(())
                    .context("too few")
            })
            .map(drop)
    };
    let must_hand_over = is_home
        && !has_long_write
        && matches!(fault, Fault::SlowDisk | Fault::SlowProcessor | Fault::Busy);
    let meanwhile = || {
        if must_hand_over {
            cluster.eventually(
                seconds(if fault == Fault::SlowDisk { 60 } else { 120 }),
                "the home moves",
                |_| {
                    healthy
                        .iter()
                        .find_map(|it| {
                            it.application_sql("insert into blocker default values")
                                .ok()
                        })
                        .context("not yet")
                        .map(drop)
                },
            )?;
        }
        if !fault.is_stall() {
            // Longer than a stall may last, or than a slow home takes to hand over.
            sleep(seconds(if has_long_write { 25 } else { 10 }));
            return await_commits(10);
        }
        await_commits(20)?;
        if let Fault::HungDisk = fault {
            let words = format!("{}'s disk has completed no write", victim.name());
            cluster.eventually(seconds(30), "status names the cause", |_| {
                second
                    .tells("node_sick", &words)
                    .and_then(|()| victim.tells("node_sick", &words))
            })?;
        }
        let writer = await_home(cluster, &healthy)?;
        if fault == Fault::HungDisk {
            // Otherwise load balancers would send reads to no node.
            sleep(seconds(5));
            cluster.eventually(seconds(30), "the healthy nodes are not behind", |_| {
                healthy.iter().try_for_each(|it| {
                    let behind = it.status()?.node.behind_ms;
                    ensure!(behind.is_some_and(|it| it <= 2000), "{behind:?} ms");
                    Ok(())
                })
            })?;
        }
        ensure!(
            is_home || writer.name() == home.name(),
            "a healthy home was replaced"
        );
        writer.order(&[
            "home",
            "move",
            healthy[usize::from(writer.name() == healthy[0].name())].name(),
        ])?;
        await_commits(20)
    };
    thread::scope(|scope| {
        let clients = all.map(|node| scope.spawn(move || draw(node, drawn, is_over)));
        let outcome = await_commits(80)
            .and_then(|()| {
                if has_long_write {
                    let job = Session::open(home)?.for_long_statements();
                    job.query("set jit = off; set statement_timeout = '5min'; set application_name = report")?;
                    job.query("begin; insert into blocker default values")?;
                    scope.spawn(move || job.query(REPORT));
                }
                fault.during(cluster, machine, meanwhile)
            })
            .and_then(|()| await_commits(20));
        is_over.store(true, SeqCst);
        clients
            .into_iter()
            .try_for_each(|it| it.join().ok().context("panicked")?)
            .and(outcome)
    })?;
    cluster.await_assembly(RECOVERY_MAX)?;
    ensure!(
        fault != Fault::Busy || must_hand_over || await_home(cluster, &all)?.name() == home.name(),
        "a long writing statement or another node's load has moved the home"
    );
    let drawn = drawn.lock();
    await_answer(
        cluster,
        &all,
        &format!(
            "select count(*) from item where id in ({})",
            drawn.join(",")
        ),
        &drawn.len().to_string(),
    )?;
    await_answer(
        cluster,
        &all,
        "select count(*) = (select last from counter) from item",
        "t",
    )
}

/// Writes to one node whenever that allows it.
fn draw(node: &Node, drawn: &Mutex<Vec<String>>, is_over: &AtomicBool) -> Result<()> {
    let mut kept = None;
    while !is_over.load(SeqCst) {
        sleep(Duration::from_millis(50));
        let Some(session) = kept.take().or_else(|| Session::open(node).ok()) else {
            continue;
        };
        match session.text(DRAW) {
            Ok(number) => drawn.lock().push(number),
            Err(error) => match sqlstate(&error) {
                Some("25006" | "40001") => sleep(Duration::from_millis(200)),
                None | Some("57P01" | "57014") => continue,
                Some(_) => return Err(error),
            },
        }
        kept = Some(session);
    }
    Ok(())
}
