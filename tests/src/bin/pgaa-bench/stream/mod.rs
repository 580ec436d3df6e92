//! The stream of rows, beside PostgreSQL's own logical replication and plain pglogical: processor time of six jobs, the
//! highest rate, and the time from commit to arrival.
//!
//! `SCALE=10` makes the jobs ten times as large. `SYSTEMS=Mesh` and `JOBS=insert,delete` choose some.

mod systems;

use crate::{await_true, report};
use anyhow::{Context, Result};
use pgaa_agent::clock::Clocks;
use pgaa_tests::cluster::Cluster;
use pgaa_tests::command::{run, server_file};
use pgaa_tests::node::Node;
use pgaa_tests::scenario::play_unstarted;
use std::cell::Cell;
use std::env::var;
use std::fs;
use std::thread::sleep;
use std::time::Duration;
use systems::System;

/// For how long the cost of doing nothing is measured. It is subtracted from each job.
const IDLE: Duration = Duration::from_secs(15);

/// Each rate is tried for so long, seconds.
const TRIAL_S: &str = "8";

enum Work {
    /// A statement, in which `ROWS` stands for 200,000.
    Statement(&'static str),
    /// A script of pgbench, and how often one client runs it.
    Script(&'static str, u32),
}

/// The name, the writing node, the work, and the goal against native replication.
const JOBS: [(&str, usize, Work, &str); 6] = [
    (
        "insert",
        0,
        Work::Statement(
            "insert into bulk select i, 0, repeat('x', 100) from generate_series(1, ROWS) i",
        ),
        "1.0",
    ),
    (
        "update",
        0,
        Work::Statement("update bulk set n = n + 1"),
        "1.0",
    ),
    (
        "update elsewhere",
        1,
        Work::Statement("update bulk set n = n + 1"),
        "1.0",
    ),
    (
        "single updates",
        1,
        Work::Script(
            "\\set id random(1, ROWS)\nupdate bulk set n = n + 1 where id = :id;",
            20_000,
        ),
        "1.0",
    ),
    ("delete", 0, Work::Statement("delete from bulk"), "1.0"),
    (
        "queue",
        0,
        Work::Script(
            "\\set id random(1, 2000000000)\ninsert into queue values (:id, 'job');\ndelete from queue where id = :id;",
            10_000,
        ),
        "1.3",
    ),
];

/// Is `name` in the list that this variable has, if it has one?
fn is_chosen(variable: &str, name: &str) -> bool {
    var(variable).map_or(true, |chosen| chosen.split(',').any(|one| one == name))
}

/// Measures and reports.
pub fn compare() -> Result<()> {
    let scale: u32 = var("SCALE").map_or(Ok(1), |scale| scale.parse())?;
    let mut times = [[f64::NAN; JOBS.len()]; 3];
    for (system, times) in [System::Native, System::Plain, System::Mesh]
        .into_iter()
        .zip(&mut times)
    {
        if is_chosen("SYSTEMS", &format!("{system:?}")) {
            play_unstarted(3, |cluster| {
                system.start(cluster)?;
                Trial {
                    system,
                    cluster,
                    scale,
                    marks: Cell::new(0),
                }
                .run(times)
            })?;
        }
    }
    for (index, (name, _, _, goal)) in JOBS
        .iter()
        .enumerate()
        .filter(|(_, job)| is_chosen("JOBS", job.0))
    {
        let [native, plain, mesh] = times.map(|times| times[index]);
        let ratios = [native, plain].map(|other| match mesh / other {
            ratio if ratio.is_nan() => "-".to_owned(),
            ratio => format!("{ratio:.2}"),
        });
        report(
            &format!("{name}: processor time against native / plain"),
            &ratios.join(" / "),
            goal,
        );
    }
    Ok(())
}

struct Trial<'a> {
    system: System,
    cluster: &'a Cluster,
    scale: u32,
    marks: Cell<u32>,
}

fn seconds_since(clocks: Clocks) -> f64 {
    clocks.mono().0 as f64 / 1000.0
}

impl Trial<'_> {
    fn report(&self, what: &str, value: &str) {
        report(&format!("{:?}, {what}", self.system), value, "none");
    }

    fn run(&self, times: &mut [f64]) -> Result<()> {
        let (nodes, used) = (self.cluster.nodes(), || {
            self.system.processor_time(self.cluster)
        });
        self.await_arrival(&nodes[0])?;
        self.system.await_quiet(self.cluster)?;
        let before = used()?;
        sleep(IDLE);
        let idle = (used()? - before) / IDLE.as_secs_f64();
        self.report(
            "at rest, all three nodes",
            &format!("{:.2} % of a core", idle * 100.0),
        );
        for ((name, writer, work, _), time) in JOBS
            .iter()
            .zip(times)
            .filter(|(job, _)| is_chosen("JOBS", job.0))
        {
            let writer = &nodes[if self.system == System::Native {
                0
            } else {
                *writer
            }];
            let (before, logged, clocks) = (used()?, self.log_bytes()?, Clocks::start());
            self.work(writer, work)?;
            self.await_arrival(writer)?;
            let arrived = seconds_since(clocks);
            self.system.await_quiet(self.cluster)?;
            *time = used()? - before - idle * seconds_since(clocks);
            let logged = self.log_bytes()?.saturating_sub(logged) as f64 / 1e6;
            self.report(
                &format!("{name}: processor, arrival, logs"),
                &format!("{time:.2} s, {arrived:.1} s, {logged:.2} MB"),
            );
        }
        if is_chosen("JOBS", "latency") {
            self.latency()?;
        }
        if is_chosen("JOBS", "rate") {
            self.highest_rate()?;
        }
        self.memory()
    }

    fn work(&self, writer: &Node, work: &Work) -> Result<()> {
        let sized = |text: &str| text.replace("ROWS", &(200_000 * self.scale).to_string());
        match work {
            Work::Statement(statement) => writer.application_sql(&sized(statement)),
            Work::Script(script, count) => pgbench(
                writer,
                Some(&sized(script)),
                &["-t", &(count * self.scale).to_string()],
            ),
        }
        .map(drop)
    }

    /// Waits until all nodes have what this one has committed.
    fn await_arrival(&self, writer: &Node) -> Result<()> {
        let mark = self.marks.replace(self.marks.get() + 1);
        writer.application_sql(&format!("insert into mark values ({mark})"))?;
        let is_there = format!("exists (select from mark where id = {mark})");
        self.cluster
            .nodes()
            .iter()
            .try_for_each(|node| await_true(node, &is_there))
    }

    fn log_bytes(&self) -> Result<u64> {
        let mut bytes = 0;
        for node in self.cluster.nodes() {
            let collected =
                fs::read_dir(node.data_directory().join(node.sql("show log_directory")?));
            let files = collected
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path());
            bytes += files
                .chain([node.file("postgres.log")])
                .flat_map(fs::metadata)
                .map(|file| file.len())
                .sum::<u64>();
        }
        Ok(bytes)
    }

    /// From just before the commit until the row is being applied. All nodes have one clock.
    fn latency(&self) -> Result<()> {
        let [a, b, _] = self.cluster.each()?;
        pgbench(
            a,
            Some("insert into arrival values (gen_random_uuid(), clock_timestamp());"),
            &["-R", "200", "-T", "10"],
        )?;
        self.await_arrival(a)?;
        let percentiles = b.sql(
            "select string_agg(round(ms::numeric, 2) || ' ms', ', ') from unnest((select percentile_cont(array[0.5, 0.99])
             within group (order by extract(epoch from received - sent) * 1000) from arrival)) as ms",
        )?;
        self.report("commit to arrival at 200/s: median, p99", &percentiles);
        Ok(())
    }

    /// Lowers the rate of pgbench's simple update by a tenth until the others are less than a second behind at its end.
    fn highest_rate(&self) -> Result<()> {
        let writer = &self.cluster.nodes()[0];
        writer.application_sql(
            "insert into pgbench_branches values (1, 0); insert into pgbench_accounts select i, 1, 0 from generate_series(1, 100000) i",
        )?;
        self.await_arrival(writer)?;
        let mut limit = 1e6;
        loop {
            let said = pgbench(
                writer,
                None,
                &[
                    "-b",
                    "simple-update",
                    "-c",
                    "4",
                    "-T",
                    TRIAL_S,
                    "-R",
                    &format!("{limit:.0}"),
                ],
            )?;
            let clocks = Clocks::start();
            self.await_arrival(writer)?;
            let lag = seconds_since(clocks);
            let rate = said
                .split("tps = ")
                .nth(1)
                .and_then(|rest| rest.split(' ').next());
            let rate: f64 = rate.context("pgbench names no rate")?.parse()?;
            if lag < 1.0 {
                self.report(
                    "highest rate, and its lag",
                    &format!("{rate:.0}/s, {lag:.2} s"),
                );
                return Ok(());
            }
            limit = rate * 0.9;
        }
    }

    fn memory(&self) -> Result<()> {
        if self.system == System::Mesh {
            let peak = |node: &Node| {
                crate::rest::mib(
                    &fs::read_to_string(format!("/proc/{}/status", node.agent_pid()?))?,
                    "VmHWM:",
                )
            };
            let peaks = self
                .cluster
                .nodes()
                .iter()
                .map(peak)
                .collect::<Result<Vec<f64>>>()?;
            report(
                "peak memory of the largest agent",
                &format!("{:.0} MiB", peaks.into_iter().fold(0.0, f64::max)),
                "200 MB",
            );
        }
        Ok(())
    }
}

fn pgbench(node: &Node, script: Option<&str>, arguments: &[&str]) -> Result<String> {
    let mut command = node.application(node, "pgbench");
    if let Some(script) = script {
        server_file(&node.file("script.sql"), script, 0o644)?;
        command.arg("-f").arg(node.file("script.sql"));
    }
    run(command.args(["-n", "-M", "prepared"]).args(arguments))
}
