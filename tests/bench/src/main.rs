//! `make bench`: what the agent costs and gains, all measured in one run on one machine.
//!
//! Formation and overhead are ratios of two things that were measured side by side; absolute
//! numbers stand beside their goals. Arguments name the parts to measure: see [`PARTS`]. Must not decide whether anything
//! passed: machines differ.

mod cold;
mod commands;
mod conflicts;
mod copies;
mod cpu;
mod faults;
mod feeds;
mod formation;
mod homes;
mod join;
mod keyless;
mod large_join;
mod locks;
mod merge;
mod migration;
mod mode;
mod order;
mod overhead;
mod pause;
mod pooler;
mod processes;
mod rates;
mod repair;
mod rest;
mod restore;
mod scale;
mod script;
mod sixteen;
mod soak;
mod standby;
mod stream;
mod tables;
mod twin;
mod verify;
mod waits;

use anyhow::{Context, Result, bail, ensure};
use pgaa_base::clock::Clocks;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::row_locks::with_row_locks;
use pgaa_harness::scenario::play;
use pgaa_harness::stale::be_alone;
use std::process::ExitCode;
use std::time::Duration;

/// How long anything here may take before it counts as broken.
const NEVER: Duration = Duration::from_secs(120);

/// Measures something, and reports it.
type Measure = fn() -> Result<()>;

/// What can be measured alone. `join` stands for [`JOIN_PARTS`].
const PARTS: [(&str, Measure); 37] = [
    ("far", large_join::far),
    ("large", large_join::large),
    ("restore", restore::measure),
    ("merge", merge::compare),
    ("formation", || {
        [3, 5].into_iter().try_for_each(formation::compare)
    }),
    ("admission", join::admission),
    ("copy", join::compare_copies),
    ("pause", pause::measure),
    ("crossed", join::crossed),
    ("verify", verify::compare),
    ("repair", repair::measure),
    ("conflicts", conflicts::measure),
    ("collisions", conflicts::measure_import),
    ("commands", commands::measure),
    ("mode", mode::measure),
    ("keyless", keyless::measure),
    ("copies", copies::measure),
    ("standby", standby::compare),
    ("migration", migration::measure),
    ("rates", rates::compare),
    ("stream", stream::compare),
    ("cold", cold::compare),
    ("order", order::measure),
    ("tables", tables::measure),
    ("tables-join", tables::measure_join),
    ("waits", waits::measure),
    ("twin", twin::compare),
    ("homes", homes::compare),
    ("locks", locks::compare),
    ("feeds", feeds::compare),
    ("pooler", pooler::compare),
    ("faults", faults::compare),
    ("scale", scale::measure),
    ("soak", soak::measure),
    ("sixteen", sixteen::measure),
    ("rest", || in_mesh(rest::measure)),
    ("overhead", || in_mesh(overhead::measure)),
];

/// Each takes up to an hour.
const ON_REQUEST: [&str; 4] = ["faults", "scale", "soak", "twin"];

/// These provoke conflicts on a whole network, or turn the row locks on themselves. All others run with the locks, as by default.
const WITH_CONFLICTS: [&str; 3] = ["conflicts", "keyless", "locks"];

const JOIN_PARTS: [&str; 4] = ["admission", "copy", "pause", "crossed"];

fn main() -> ExitCode {
    match measure() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn measure() -> Result<()> {
    let mut asked: Vec<String> = std::env::args().skip(1).collect();
    if asked.extract_if(.., |name| name == "join").count() > 0 {
        asked.extend(JOIN_PARTS.map(String::from));
    }
    let names = PARTS.map(|(name, _)| name);
    if let Some(unknown) = asked.iter().find(|part| !names.contains(&part.as_str())) {
        bail!("{unknown:?} is none of join, {}", names.join(", "));
    }
    be_alone()?;
    let is_chosen = |name: &str| {
        asked.is_empty() && !ON_REQUEST.contains(&name) || asked.iter().any(|part| part == name)
    };
    let mut failed = Vec::new();
    for (name, measure) in PARTS.into_iter().filter(|(name, _)| is_chosen(name)) {
        println!("== {name}");
        let run = || match WITH_CONFLICTS.contains(&name) {
            true => measure(),
            false => with_row_locks(measure),
        };
        match seconds_of(run) {
            Ok(seconds) => println!("{name} took {seconds:.0} s"),
            Err(error) => {
                eprintln!("{error:#}");
                failed.push(name);
            }
        }
    }
    ensure!(failed.is_empty(), "these failed: {}", failed.join(", "));
    Ok(())
}

fn in_mesh(measure: fn(&Cluster) -> Result<()>) -> Result<()> {
    play(3, |cluster| {
        cluster.await_assembly(NEVER)?;
        measure(cluster)
    })
}

/// One line of the result.
fn report(what: &str, value: &str, goal: &str) {
    println!("{what:<52} {value:>24}   goal {goal}");
}

/// The middle value; of an even number of values the upper one of the two in the middle.
fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

/// Waits in one session: starting one for each check would count as the system's work.
fn await_true(node: &Node, condition: &str) -> Result<()> {
    let wait = format!(
        "do $$ begin while not ({condition}) loop commit; perform pg_sleep(0.05); end loop; end $$"
    );
    node.sql_patiently(&wait).map(drop)
}

/// The number in an environment variable, if it is set.
fn number_or(variable: &str, default: u32) -> Result<u32> {
    let parsed = std::env::var(variable).map_or(Ok(default), |text| text.parse());
    parsed.with_context(|| format!("{variable} is not a number"))
}

/// Seconds that a job takes.
fn seconds_of<T>(job: impl FnOnce() -> Result<T>) -> Result<f64> {
    let clocks = Clocks::start();
    job()?;
    Ok(clocks.mono().0 as f64 / 1000.0)
}
