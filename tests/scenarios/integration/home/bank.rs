//! A real job queue and transfers with `FOR UPDATE`, while the home is moved, killed, cut off and out of disk space.

use super::late_commits::audit;
use super::{HOME_MODE, await_home, conninfo, others, play_with, shrink_disk};
use crate::RECOVERY_MAX;
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{clean, run};
use pgaa_harness::node::Node;
use pgaa_harness::process::Daemon;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

/// Where `.ci/python-packages` puts the queue.
const PYTHON: &str = "/var/cache/pgaa-tests/queue/bin/python";

/// How many planned moves, and how many failures; `ROUNDS` may ask for more.
const ROUNDS: usize = 6;

fn bank(host: &Node, members: &[&Node], action: &str) -> Command {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../queue/bank.py");
    let mut command = clean("ip");
    command.args(["netns", "exec", host.namespace(), PYTHON, "-B"]);
    command.arg(program).args([&conninfo(members), action]);
    command
}

/// What the database has acknowledged to the applications.
struct Log(PathBuf);

impl Log {
    /// A column of the lines that begin with `word`.
    fn numbers(&self, word: &str, column: usize) -> Result<Vec<i64>> {
        let text = fs::read_to_string(&self.0)?;
        let lines = text
            .split_inclusive('\n')
            .filter(|line| line.starts_with(word) && line.ends_with('\n'));
        let fields = lines.filter_map(|line| line.split_whitespace().nth(column));
        Ok(fields.map(str::parse).collect::<Result<_, _>>()?)
    }

    fn await_progress(&self, cluster: &Cluster) -> Result<()> {
        let counts = || {
            Ok::<_, anyhow::Error>([
                self.numbers("claimed", 1)?.len(),
                self.numbers("transferred", 1)?.len(),
            ])
        };
        let before = counts()?;
        let advanced = |_: &Cluster| {
            let now = counts()?;
            ensure!(
                now[0] > before[0] + 3 && now[1] > before[1] + 3,
                "{before:?}, then {now:?}"
            );
            Ok(())
        };
        cluster
            .eventually(RECOVERY_MAX, "the applications work", advanced)
            .map(drop)
    }

    /// Runs `event`, and prints the longest time between two transfers.
    fn measure(
        &self,
        cluster: &Cluster,
        what: &str,
        event: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let before = self.numbers("transferred", 2)?.len().saturating_sub(1);
        event()?;
        self.await_progress(cluster)?;
        let times = self.numbers("transferred", 2)?;
        let pause = times[before..]
            .windows(2)
            .map(|pair| pair[1] - pair[0])
            .max();
        println!("pause of {} ms: {what}", pause.unwrap_or_default());
        Ok(())
    }
}

/// The applications are in the larger site.
#[test]
fn the_books_are_right_across_two_sites() -> Result<()> {
    pgaa_harness::sites::across(
        &[0, 0, 1, 0],
        no_job_runs_twice_and_no_money_is_lost_when_the_home_moves_or_fails,
    )
}

#[test]
fn no_job_runs_twice_and_no_money_is_lost_when_the_home_moves_or_fails() -> Result<()> {
    let rounds = std::env::var("ROUNDS").map_or(Ok(ROUNDS), |rounds| rounds.parse())?;
    play_with(HOME_MODE, |cluster, members, host| {
        let disks = members.iter().map(|node| shrink_disk(node));
        let _disks = disks.collect::<Result<Vec<_>>>()?;
        await_whole(cluster, members)?;
        let first = await_home(cluster, members)?;
        run(&mut bank(host, members, "install"))?;
        cluster.await_schema_on(first, members)?;
        let log = Log(host.file("bank.log"));
        let applications = Daemon::spawn("bank", &mut bank(host, members, "run"), &log.0)?;
        log.await_progress(cluster)?;
        for round in 0..rounds {
            let next = others(members, await_home(cluster, members)?)[round % 2];
            log.measure(cluster, "move", || {
                next.order(&["home", "move", next.name()]).map(drop)
            })?;
        }
        check(cluster, members, &log, true)?;
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let is_over = &is_over;
            let start = |node| scope.spawn(move || audit(node, "1000", is_over));
            let audits: Vec<_> = members.iter().copied().map(start).collect();
            let failed = (0..rounds).try_for_each(|round| fail(cluster, members, &log, round));
            is_over.store(true, SeqCst);
            let mut audits = audits.into_iter();
            audits
                .try_for_each(|audit| audit.join().ok().context("panicked")?)
                .and(failed)
        })?;
        applications.kill9()?;
        check(cluster, members, &log, false)
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    /// From the other members. The applications still reach it.
    Cut,
    /// The same, and its agent is killed.
    CutWithoutAgent,
    /// The same, and it is cut off from the applications too.
    Unplugged,
    /// As `Cut`, and the commits that wait for their copies get cancel requests.
    Cancel,
    FullDisk,
}

fn fail(cluster: &Cluster, members: &[&Node], log: &Log, round: usize) -> Result<()> {
    use Fault::{Cancel, Cut, CutWithoutAgent, FullDisk, Kill, Unplugged};
    let fault = [Kill, Cut, CutWithoutAgent, Unplugged, Cancel, FullDisk][round % 6];
    let home = await_home(cluster, members)?;
    let rest = others(members, home);
    let filler = home.data_directory().join("base/filler");
    log.measure(cluster, &format!("{fault:?}"), || {
        if [Kill, CutWithoutAgent, Unplugged].contains(&fault) {
            home.kill9_agent()?;
        }
        match fault {
            Kill => home.kill9_postmaster()?,
            Cut | CutWithoutAgent | Cancel => rest.iter().try_for_each(|node| cluster.net.cut(home.name(), node.name()))?,
            Unplugged => cluster.net.isolate(home.name())?,
            FullDisk => ensure!(fs::write(&filler, vec![1; 64 << 20]).is_err()),
        }
        if fault == Cancel {
            home.application_sql(
                "select pg_sleep(0.3);
                 select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep' and usename = user",
            )?;
        }
        await_home(cluster, &rest).map(drop)
    })?;
    cluster.net.heal()?;
    match fault {
        Kill => home.start_postgres().and_then(|()| home.start_agent())?,
        CutWithoutAgent | Unplugged => home.start_agent()?,
        FullDisk => fs::remove_file(&filler)?,
        Cut | Cancel => {}
    }
    await_whole(cluster, members)
}

fn await_whole(cluster: &Cluster, members: &[&Node]) -> Result<()> {
    cluster
        .eventually(RECOVERY_MAX, "the mesh is whole", |it| {
            it.assembled_among(members)
        })
        .map(drop)
}

/// Only after a failure can a commit be withdrawn. Nothing else conflicts, and nothing is repaired. A worker fails on a full disk.
fn check(cluster: &Cluster, members: &[&Node], log: &Log, is_planned: bool) -> Result<()> {
    let claimed = log.numbers("claimed", 1)?;
    let mut seen = BTreeSet::new();
    let twice: Vec<_> = claimed.iter().filter(|job| !seen.insert(**job)).collect();
    ensure!(twice.is_empty(), "these jobs ran twice: {twice:?}");
    let mut lists = Vec::new();
    for (word, table) in [
        ("transferred", "transfer"),
        ("deferred", "procrastinate_jobs"),
    ] {
        let keys = log.numbers(word, 1)?;
        ensure!(
            keys.is_sorted_by(|a, b| a < b),
            "the keys of {table} don't rise: {keys:?}"
        );
        println!("{} {word}, {} claimed", keys.len(), claimed.len());
        lists.push((table, keys));
    }
    let is_right = |node: &&Node| {
        for (table, keys) in &lists {
            let found = node.application_sql(&format!("select id from {table}"))?;
            let found = found
                .lines()
                .map(str::parse)
                .collect::<Result<BTreeSet<i64>, _>>()?;
            ensure!(
                keys.iter().all(|key| found.contains(key)),
                "{} lacks rows of {table}",
                node.name()
            );
        }
        // Each account has what its transfers have left it. So the sum has stayed.
        let wrong = node.application_sql(
            "select id from account a where balance <> 100 + (select count(*) from transfer where target = a.id)
                                                           - (select count(*) from transfer where source = a.id)",
        )?;
        ensure!(wrong.is_empty(), "{}: accounts {wrong}", node.name());
        let unexplained = node.sql(
            "select kind from pgaa.incident where kind <> 'withdrawn'
              union all select rule from pgaa.repairs
              union all select conflict_type || ' ' || object_name from pgaa.conflict_history where conflict_type <> 'apply_error'",
        )?;
        ensure!(unexplained.is_empty(), "{}: {unexplained}", node.name());
        let withdrawn = node.sql("select count(*) from pgaa.incident")?;
        ensure!(!is_planned || withdrawn == "0", "{withdrawn} withdrawn");
        println!("{}: {withdrawn} commits withdrawn", node.name());
        Ok(())
    };
    let all_right = |_: &Cluster| members.iter().try_for_each(is_right);
    cluster
        .eventually(
            RECOVERY_MAX,
            "all nodes have what was acknowledged",
            all_right,
        )
        .map(drop)
}
