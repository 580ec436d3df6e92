//! The stream of rows, beside PostgreSQL's own logical replication: processor time of six jobs, the highest rates, and
//! the time from commit to arrival. The systems take turns, and the medians of their rounds are compared.
//!
//! `SCALE=10` makes the jobs ten times as large. `ROUNDS=1`, `SYSTEMS=Mesh` and `JOBS=insert,tpcb-like` choose less.

pub mod systems;

use crate::processes::Times;
use crate::{await_true, median, number_or, report, seconds_of};
use anyhow::{Context, Result};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{run, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use std::cell::Cell;
use std::env::var;
use systems::System;

/// Each rate is tried for so long, seconds.
const TRIAL_S: u32 = 8;

/// The scripts of pgbench whose highest rate is measured. The second is its default.
const BUILTINS: [&str; 2] = ["simple-update", "tpcb-like"];

/// As `pgbench -i --scale=2` fills them.
const PGBENCH_ROWS: &str = "insert into pgbench_branches select generate_series(1, 2), 0;
    insert into pgbench_tellers select i, (i + 9) / 10, 0 from generate_series(1, 20) i;
    insert into pgbench_accounts select i, (i + 99999) / 100000, 0, '' from generate_series(1, 200000) i";

enum Work {
    /// A statement, in which `ROWS` stands for 100,000.
    Statement(&'static str),
    /// A script of pgbench, and how often one client runs it.
    Script(&'static str, u32),
}

/// The name, the writing node, and the work.
const JOBS: [(&str, usize, Work); 6] = [
    (
        "insert",
        0,
        Work::Statement(
            "insert into bulk select i, i % 100, 0, repeat('x', 100) from generate_series(1, ROWS) i",
        ),
    ),
    ("update", 0, Work::Statement("update bulk set n = n + 1")),
    (
        "update elsewhere",
        1,
        Work::Statement("update bulk set n = n + 1"),
    ),
    (
        "single updates",
        1,
        Work::Script(
            "\\set id random(1, ROWS)\nupdate bulk set n = n + 1 where id = :id;",
            6_000,
        ),
    ),
    ("delete", 0, Work::Statement("delete from bulk")),
    (
        "queue",
        0,
        Work::Script(
            "\\set id random(1, 2000000000)\ninsert into queue values (:id, 1, 'job');\ndelete from queue where id = :id;",
            3_000,
        ),
    ),
];

/// Is `name` in the list that this variable has, if it has one?
fn is_chosen(variable: &str, name: &str) -> bool {
    var(variable).map_or(true, |chosen| chosen.split(',').any(|one| one == name))
}

/// What was measured, with its unit, and its value.
type Figures = Vec<(String, f64)>;

/// Measures and reports.
pub fn compare() -> Result<()> {
    let scale = number_or("SCALE", 1)?;
    let mut rounds: [Vec<Figures>; 2] = Default::default();
    for _ in 0..number_or("ROUNDS", 3)? {
        let systems = [System::Native, System::Mesh].into_iter().zip(&mut rounds);
        for (system, rounds) in systems.filter(|it| is_chosen("SYSTEMS", &format!("{:?}", it.0))) {
            play_unstarted(3, |cluster| {
                system.start(cluster)?;
                let marks = Cell::new(0);
                rounds.push(
                    Trial {
                        system,
                        cluster,
                        scale,
                        marks,
                    }
                    .run()?,
                );
                Ok(())
            })?;
        }
    }
    let names = rounds
        .iter()
        .flatten()
        .next()
        .context("SYSTEMS names neither Native nor Mesh")?;
    for (index, (name, _)) in names.iter().enumerate() {
        let [native, mesh] = rounds
            .each_ref()
            .map(|rounds| median(&mut rounds.iter().map(|it| it[index].1).collect::<Vec<f64>>()));
        report(
            &format!("{name}: pgaa / native"),
            &format!("{mesh:.2} / {native:.2} = {:.2}", mesh / native),
            "1",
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

impl Trial<'_> {
    fn run(&self) -> Result<Figures> {
        let nodes: [&Node; 3] = self.cluster.each()?;
        let mut figures = Figures::new();
        self.prepare("insert into owner select generate_series(0, 99)")?;
        for (name, writer, work) in JOBS.iter().filter(|job| is_chosen("JOBS", job.0)) {
            let writer = nodes[if self.system == System::Native {
                0
            } else {
                *writer
            }];
            let before = Times::of(&nodes)?;
            self.work(writer, work)?;
            self.await_arrival(writer)?;
            self.system.await_quiet(self.cluster)?;
            let used = Times::of(&nodes)?.since(&before);
            println!("{:?}, {name}, processor seconds: {used:.2?}", self.system);
            figures.push((format!("{name}, processor seconds"), used.values().sum()));
        }
        if is_chosen("JOBS", "latency") {
            figures.extend(self.latency()?);
        }
        let builtins = BUILTINS.into_iter().filter(|it| is_chosen("JOBS", it));
        for (index, builtin) in builtins.enumerate() {
            if index == 0 {
                self.prepare(PGBENCH_ROWS)?;
            }
            figures.push((
                format!("{builtin}, commits a second"),
                self.highest_rate(builtin)?,
            ));
        }
        Ok(figures)
    }

    /// Fills tables. Autovacuum is to find nothing to do about that during the measurement.
    fn prepare(&self, statements: &str) -> Result<()> {
        let nodes = self.cluster.nodes();
        nodes[0].application_sql(statements)?;
        self.await_arrival(&nodes[0])?;
        for node in nodes {
            node.sql("vacuum analyze owner, bulk, pgbench_accounts")?;
            node.sql("checkpoint")?;
        }
        self.system.await_quiet(self.cluster)
    }

    fn work(&self, writer: &Node, work: &Work) -> Result<()> {
        let sized = |text: &str| text.replace("ROWS", &(100_000 * self.scale).to_string());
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

    /// From just before the commit until the row is being applied. All nodes have one clock.
    fn latency(&self) -> Result<Figures> {
        let [a, b, _] = self.cluster.each()?;
        let script = "insert into arrival values (gen_random_uuid(), clock_timestamp());";
        pgbench(a, Some(script), &["-R", "200", "-T", "5"])?;
        self.await_arrival(a)?;
        let percentile = |percent: u32| {
            let found = b.sql(&format!(
                "select percentile_cont({percent} / 100.0) within group (order by extract(epoch from received - sent) * 1000) from arrival"
            ))?;
            Ok((format!("commit to arrival, p{percent}, ms"), found.parse()?))
        };
        [50, 99].into_iter().map(percentile).collect()
    }

    /// Lowers the rate until the others are less than a second behind at the end of a trial.
    fn highest_rate(&self, builtin: &str) -> Result<f64> {
        let nodes: [&Node; 3] = self.cluster.each()?;
        let mut arguments = vec![
            "--client=4".to_owned(),
            format!("--builtin={builtin}"),
            format!("--time={TRIAL_S}"),
        ];
        loop {
            let before = Times::of(&nodes)?;
            let said = pgbench(
                nodes[0],
                None,
                &arguments.iter().map(String::as_str).collect::<Vec<&str>>(),
            )?;
            let lag = seconds_of(|| self.await_arrival(nodes[0]))?;
            let rate = said
                .split("tps = ")
                .nth(1)
                .and_then(|rest| rest.split(' ').next());
            let rate: f64 = rate.context("pgbench names no rate")?.parse()?;
            let mut used = Times::of(&nodes)?.since(&before);
            for seconds in used.values_mut() {
                *seconds *= 1e6 / rate / f64::from(TRIAL_S);
            }
            println!(
                "{:?}, {builtin}, {rate:.0}/s, lag {lag:.2} s, microseconds for each: {used:.0?}",
                self.system
            );
            if lag < 1.0 {
                return Ok(rate);
            }
            arguments.push(format!("--rate={:.0}", rate * 0.9));
        }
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
