//! The judge of power cuts: no commit that had its second copy is lost, even if its author never returns.

use crate::home::await_home;
use crate::receiver::ensure_stream_sufficed;
use crate::spool::{self, STORED};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::power::{Machine, cut_power};
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, sleep};
use std::time::Duration;

const SCHEMA: &str = "create table entry (client int, number int, part int, body text, primary key (client, number, part));
    create table total (client int primary key, commits int); insert into total select generate_series(0, 3), 0";

/// The rows of each client's transactions. The first client's travel while they run.
const SIZES: [u64; 4] = [3000, 1, 1, 20];

/// The author is the home, or one of the writers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outage {
    AllAndAuthorLost,
    All,
    Author,
    Copies,
}

#[derive(Debug, Clone, Copy)]
struct Plan {
    outage: Outage,
    has_home: bool,
    /// The author's last commits are only in spools.
    has_backlog: bool,
    /// Only one other node has them.
    has_cut_link: bool,
    delay_ms: u64,
}

impl Plan {
    fn of_seed(seed: u64) -> Plan {
        let mut random = StdRng::seed_from_u64(seed);
        Plan {
            outage: match seed % 7 {
                2 => Outage::Copies,
                4 => Outage::All,
                6 => Outage::Author,
                _ => Outage::AllAndAuthorLost,
            },
            has_home: seed % 3 != 2,
            has_backlog: seed % 2 == 1,
            has_cut_link: random.random_bool(0.5),
            delay_ms: random.random_range(0..1500),
        }
    }
}

#[test]
fn no_commit_that_had_its_copies_is_lost() -> Result<()> {
    super::seeds(0..3)?.try_for_each(|seed| {
        let plan = Plan::of_seed(seed);
        play_unstarted(3, |cluster| {
            println!(
                "seed {seed}: {plan:?}, {:?} commits: ok",
                run(cluster, plan)?
            );
            Ok(())
        })
        .with_context(|| format!("{plan:?}: repeat it with JUDGE_SEEDS={seed}..{}", seed + 1))
    })
}

/// Returns the acknowledged commits of each client.
fn run(cluster: &Cluster, plan: Plan) -> Result<[u64; 4]> {
    let mut machines = cluster
        .nodes()
        .iter()
        .map(Machine::new)
        .collect::<Result<Vec<_>>>()?;
    let mode = if plan.has_home {
        "[writes]\nmode = \"home\"\n"
    } else {
        ""
    };
    cluster
        .nodes()
        .iter()
        .try_for_each(|node| node.amend_agent(&format!("{mode}{STORED}")))?;
    cluster.boot(&cluster.all())?;
    cluster.await_assembly(ASSEMBLY_MAX)?;
    if plan.has_home {
        let home = await_home(cluster, &cluster.all())?;
        machines.sort_by_key(|it| it.node.name() != home.name());
    }
    let (machines, nodes): (Vec<_>, Vec<_>) = machines.iter().map(|it| (it, it.node)).unzip();
    spool::create(cluster, nodes[0], SCHEMA)?;
    let acknowledged = write_until_outage(cluster, &machines, plan)?;
    let survivors = &nodes[usize::from(plan.outage == Outage::AllAndAuthorLost)..];
    if plan.has_home {
        cluster.eventually(RECOVERY_MAX, "a home takes writes", |_| {
            await_home(cluster, survivors)?
                .application_sql("insert into blocker default values")
                .map(drop)
        })?;
        commits_on(await_home(cluster, survivors)?, acknowledged)
            .context("the home takes writes too early")?;
    }
    cluster.eventually(
        RECOVERY_MAX * 2,
        "all have every acknowledged commit",
        |_| {
            let found = survivors
                .iter()
                .map(|node| commits_on(node, acknowledged))
                .collect::<Result<Vec<_>>>()?;
            ensure!(
                found.iter().all(|it| *it == found[0]),
                "they have {found:?}"
            );
            Ok(())
        },
    )?;
    ensure_stream_sufficed(survivors)?;
    survivors
        .iter()
        .try_for_each(|node| node.ensure_no_crash())?;
    Ok(acknowledged)
}

/// The first machine is the author's. Returns when the power is back.
fn write_until_outage(cluster: &Cluster, machines: &[&Machine], plan: Plan) -> Result<[u64; 4]> {
    let (counts, is_over) = (&<[AtomicU64; 4]>::default(), &AtomicBool::new(false));
    let read = || counts.each_ref().map(|it| it.load(SeqCst));
    let await_commits = || {
        let before = read();
        cluster.eventually(RECOVERY_MAX, "the author's clients commit", |_| {
            ensure!(
                (0..2).all(|client| read()[client] > before[client]),
                "{:?}",
                read()
            );
            Ok(())
        })
    };
    let [author, ahead, behind] = [0, 1, 2].map(|place| machines[place].node);
    let (victims, returning) = match plan.outage {
        Outage::AllAndAuthorLost => (machines, &machines[1..]),
        Outage::All => (machines, machines),
        Outage::Author => (&machines[..1], &machines[..1]),
        Outage::Copies => (&machines[1..], &machines[1..]),
    };
    let inject = || {
        await_commits()?;
        let locks = plan
            .has_backlog
            .then(|| spool::block_workers(author, &[ahead, behind]))
            .transpose()?;
        if plan.has_cut_link {
            cluster.net.cut(author.name(), behind.name())?;
        }
        await_commits()?;
        sleep(Duration::from_millis(plan.delay_ms));
        cut_power(victims)?;
        drop(locks);
        cluster.net.heal()?;
        returning.iter().try_for_each(|it| it.power_on())
    };
    thread::scope(|scope| {
        let writers = if plan.has_home {
            [author; 4]
        } else {
            [author, author, ahead, behind]
        };
        for (client, node) in writers.into_iter().enumerate() {
            scope.spawn(move || {
                write(node, client, &counts[client], is_over)
                    .inspect_err(|it| eprintln!("client {client}: {}", it.root_cause()))
            });
        }
        let outcome = inject();
        is_over.store(true, SeqCst);
        outcome
    })?;
    Ok(read())
}

/// Stops at the first error, so the outcome of at most one commit is unknown.
fn write(node: &Node, client: usize, count: &AtomicU64, is_over: &AtomicBool) -> Result<()> {
    let (session, size) = (Session::open(node)?, SIZES[client]);
    while !is_over.load(SeqCst) {
        session.query(&format!(
            "with next as (update total set commits = commits + 1 where client = {client} returning *)
             insert into entry select next.*, generate_series(1, {size}), repeat('x', 1500) from next"
        ))?;
        count.fetch_add(1, SeqCst);
        sleep(Duration::from_millis((5 * size).min(1000)));
    }
    Ok(())
}

/// Fails unless the node has each client's first transactions, whole, and among them all acknowledged ones.
fn commits_on(node: &Node, acknowledged: [u64; 4]) -> Result<Vec<u64>> {
    let rows = Session::open(node)?.rows(
        "select commits, coalesce(max(number), 0), count(number) from total left join entry using (client) group by total.client order by total.client")?;
    ensure!(rows.len() == SIZES.len());
    let check = |(client, row): (usize, &Vec<String>)| {
        let (commits, least): (u64, _) = (row[0].parse()?, acknowledged[client]);
        let is_whole = row[1] == row[0] && row[2] == (commits * SIZES[client]).to_string();
        ensure!(
            is_whole && (least..=least + 1).contains(&commits),
            "{} has {row:?} of client {client}, which has committed {least}",
            node.name()
        );
        Ok(commits)
    };
    rows.iter().enumerate().map(check).collect()
}
