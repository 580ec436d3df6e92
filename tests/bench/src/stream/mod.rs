//! The stream of rows, beside PostgreSQL's own logical replication: processor time of six jobs, the highest rates, and
//! the time from commit to arrival. All systems are up throughout, and take turns at each measurement, because a machine's speed
//! drifts. A ratio is the median of the rounds' ratios.
//!
//! A job is measured until its rows have arrived, and until the agents have done what it has left for them. They do that up to
//! half a minute later, so the second figure includes what idle nodes use in that time.
//!
//! `SCALE=10` makes the jobs ten times as large. `ROUNDS=1` and `JOBS=insert,tpcb-like` choose less, and `SETTLE=0` ends each
//! job at its arrival. `CONTROLS=native,/path/to/pgaa-agent` also compares with a mesh of another agent.

pub mod systems;

use crate::processes::Times;
use crate::{await_true, median, number_or, report, seconds_of};
use anyhow::{Context, Result};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{run, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::release;
use pgaa_harness::scenario::play_unstarted;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::env::var;
use std::path::Path;
use systems::System;

/// The name of the mesh that is measured.
const OURS: &str = "pgaa";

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
type Job = (&'static str, usize, Work);

const JOBS: [Job; 6] = [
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

/// Does `JOBS` name it, or is that not set?
fn is_chosen(name: &str) -> bool {
    var("JOBS").map_or(true, |chosen| chosen.split(',').any(|one| one == name))
}

/// What was measured, with its unit, and its value.
type Figures = Vec<(String, f64)>;

/// One step of a round.
type Step<'a> = Box<dyn Fn(&Trial<'_>) -> Result<Figures> + 'a>;

/// Measures and reports.
pub fn compare() -> Result<()> {
    let controls = var("CONTROLS").unwrap_or_else(|_| "native".to_owned());
    let names: Vec<&str> = [OURS].into_iter().chain(controls.split(',')).collect();
    start_all(&names, &[])
}

/// Starts the systems that are still missing, and then compares all.
fn start_all(missing: &[&str], started: &[&Trial<'_>]) -> Result<()> {
    let Some((name, rest)) = missing.split_first() else {
        return take_turns(started);
    };
    play_unstarted(3, |cluster| {
        let trial = Trial::start(name, cluster)?;
        start_all(rest, &[started, &[&trial]].concat())
    })
}

fn steps() -> Vec<Step<'static>> {
    let mut steps: Vec<Step<'_>> = vec![Box::new(|it| it.begin_round())];
    for job in JOBS.iter().filter(|job| is_chosen(job.0)) {
        steps.push(Box::new(|it| it.job(job)));
    }
    if is_chosen("latency") {
        steps.push(Box::new(|it| it.latency()));
    }
    for builtin in BUILTINS.into_iter().filter(|it| is_chosen(it)) {
        let name = format!("{builtin}, commits a second");
        steps.push(Box::new(move |it| {
            Ok(vec![(name.clone(), it.highest_rate(builtin)?)])
        }));
    }
    steps
}

fn take_turns(trials: &[&Trial<'_>]) -> Result<()> {
    let (steps, mut figures) = (steps(), vec![Figures::new(); trials.len()]);
    for round in 0..number_or("ROUNDS", 3)? as usize {
        for (step, turn) in steps
            .iter()
            .flat_map(|it| (0..trials.len()).map(move |turn| (it, turn)))
        {
            let index = (round + turn) % trials.len();
            figures[index].extend(step(trials[index])?);
        }
    }
    for (control, theirs) in trials.iter().zip(&figures).skip(1) {
        report_ratios(&figures[0], control.name, theirs);
    }
    Ok(())
}

fn report_ratios(ours: &Figures, control: &str, theirs: &Figures) {
    let mut reported = BTreeSet::new();
    for (name, _) in ours.iter().filter(|it| reported.insert(&it.0)) {
        let [mut ours, mut theirs] = [ours, theirs].map(|figures| {
            let named = figures.iter().filter(|it| it.0 == *name);
            named.map(|it| it.1).collect::<Vec<f64>>()
        });
        let mut ratios: Vec<f64> = ours.iter().zip(&theirs).map(|(a, b)| a / b).collect();
        let [ours, theirs, ratio] = [&mut ours, &mut theirs, &mut ratios].map(|it| median(it));
        let (least, most) = (ratios[0], ratios[ratios.len() - 1]);
        report(
            &format!("{name}: {OURS} / {control}"),
            &format!("{ours:.2} / {theirs:.2}, ratio {ratio:.2} ({least:.2} to {most:.2})"),
            "0.9",
        );
    }
}

struct Trial<'a> {
    name: &'a str,
    system: System,
    cluster: &'a Cluster,
    scale: u32,
    marks: Cell<u32>,
    /// Do jobs last until the agents are quiet?
    settles: bool,
}

impl<'a> Trial<'a> {
    /// The name is [`OURS`], `native`, or the path of an agent.
    fn start(name: &'a str, cluster: &'a Cluster) -> Result<Trial<'a>> {
        let system = if name == "native" {
            System::Native
        } else {
            System::Mesh
        };
        if system == System::Mesh && name != OURS {
            let install = |node| release::install(node, Path::new(name));
            cluster.nodes().iter().try_for_each(install)?;
        }
        system.start(cluster)?;
        let trial = Trial {
            name,
            system,
            cluster,
            scale: number_or("SCALE", 1)?,
            marks: Cell::new(0),
            settles: number_or("SETTLE", 1)? > 0,
        };
        let writer = &cluster.nodes()[0];
        writer.application_sql("insert into owner select generate_series(0, 99)")?;
        if BUILTINS.into_iter().any(is_chosen) {
            writer.application_sql(PGBENCH_ROWS)?;
        }
        Ok(trial)
    }

    /// Empties the jobs' tables. Autovacuum is to find nothing to do in the others.
    fn begin_round(&self) -> Result<Figures> {
        let nodes = self.cluster.nodes();
        nodes[0].application_sql("delete from bulk; delete from arrival")?;
        self.await_arrival(&nodes[0])?;
        for node in nodes {
            node.sql("vacuum analyze owner, pgbench_accounts")?;
            node.sql("vacuum bulk, queue")?;
            node.sql("checkpoint")?;
        }
        if self.settles {
            self.system.await_quiet(self.cluster)?;
        }
        Ok(Figures::new())
    }

    fn job(&self, (name, writer, work): &Job) -> Result<Figures> {
        let nodes = self.cluster.all();
        let writer = match self.system {
            System::Native => nodes[0],
            System::Mesh => nodes[*writer],
        };
        let before = Times::of(&nodes)?;
        let used_until = |moment: &str| {
            let used = Times::of(&nodes)?.since(&before);
            println!("{}, {name}, until {moment}: {used:.2?}", self.name);
            anyhow::Ok(used.values().sum::<f64>())
        };
        self.work(writer, work)?;
        self.await_arrival(writer)?;
        let mut figures = vec![(format!("{name}, s until arrival"), used_until("arrival")?)];
        if self.settles {
            self.system.await_quiet(self.cluster)?;
            figures.push((format!("{name}, s until quiet"), used_until("quiet")?));
        }
        Ok(figures)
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
                "{}, {builtin}, {rate:.0}/s, lag {lag:.2} s, microseconds for each: {used:.0?}",
                self.name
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
