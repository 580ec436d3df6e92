//! A real job queue and transfers with `FOR UPDATE`, while the home is moved, killed and cut off.

use super::{HOME_MODE, await_home, conninfo, others, play_with};
use crate::RECOVERY_MAX;
use anyhow::{Result, ensure};
use pgaa_tests::cluster::Cluster;
use pgaa_tests::command::{clean, run};
use pgaa_tests::node::Node;
use pgaa_tests::process::Daemon;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Where `.ci/python-packages` puts the queue.
const PYTHON: &str = "/var/cache/pgaa-tests/queue/bin/python";

/// How many planned moves, and how many failures; `ROUNDS` may ask for more.
const ROUNDS: usize = 4;

fn bank(host: &Node, members: &[&Node], action: &str) -> Command {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("queue/bank.py");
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

#[test]
fn no_job_runs_twice_and_no_money_is_lost_when_the_home_moves_or_fails() -> Result<()> {
    let rounds = std::env::var("ROUNDS").map_or(Ok(ROUNDS), |rounds| rounds.parse())?;
    play_with(HOME_MODE, |cluster, members, host| {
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
        for round in 0..rounds {
            fail(cluster, members, &log, round)?;
        }
        applications.kill9()?;
        check(cluster, members, &log, false)
    })
}

fn fail(cluster: &Cluster, members: &[&Node], log: &Log, round: usize) -> Result<()> {
    let home = await_home(cluster, members)?;
    let is_cut = round % 2 == 1;
    let has_agent = round % 4 == 1;
    log.measure(cluster, if is_cut { "cut" } else { "kill" }, || {
        if !has_agent {
            home.kill9_agent()?;
        }
        match is_cut {
            true => cluster.net.isolate(home.name())?,
            false => home.kill9_postmaster()?,
        }
        await_home(cluster, &others(members, home)).map(drop)
    })?;
    cluster.net.heal()?;
    if !is_cut {
        home.start_postgres()?;
    }
    if !has_agent {
        home.start_agent()?;
    }
    cluster
        .eventually(RECOVERY_MAX, "the mesh is whole", |it| {
            it.assembled_among(members)
        })
        .map(drop)
}

/// Only after a failure can a commit arrive late, and then every node must report it.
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
        let incidents = node.order(&["conflict", "show"])?;
        ensure!(
            !is_planned || !incidents.contains("late commit"),
            "{incidents}"
        );
        for account in wrong.lines() {
            node.tells("late_commits", "")?;
            ensure!(
                incidents.contains(&format!("public.account ({account}) missed")),
                "{account}: {incidents}"
            );
        }
        println!(
            "{}: {} accounts missed a late commit",
            node.name(),
            wrong.lines().count()
        );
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
