//! The judge: random writes and faults on a real mesh, checked against a model of the correct result.
//!
//! `docs/design/judge.md` describes it. Must not use the agent's own comparison of rows.

mod checks;
mod faults;
mod journal;
mod model;
mod records;
mod session;
mod tables;
mod trial;
mod workload;

use crate::ASSEMBLY_MAX;
use anyhow::{Context, Result, ensure};
use pgaa_agent::clock::Clocks;
use pgaa_tests::cluster::Cluster;
use pgaa_tests::scenario::play;
use std::env;
use std::ops::Range;
use trial::Trial;

/// The smallest mesh in which one stream can overtake another.
const NODES: usize = 3;

/// These take about a minute.
const DEFAULT_SEEDS: Range<u64> = 0..3;

#[test]
fn every_row_is_right_after_random_writes_and_faults() -> Result<()> {
    let mut seeds = seeds().context("JUDGE_SEEDS must be a range such as 0..100")?;
    let mut failed = Vec::new();
    while !seeds.is_empty() {
        let mut current = None;
        let outcome = play(NODES, |cluster| {
            cluster.await_assembly(ASSEMBLY_MAX)?;
            seeds.try_for_each(|seed| {
                current = Some(seed);
                run_seed(cluster, seed)
            })
        });
        if let Err(error) = outcome {
            // A mesh that doesn't assemble is no seed's failure, and ends the run.
            failed.push(current.ok_or(error)?);
        }
    }
    ensure!(failed.is_empty(), "these seeds failed: {failed:?}");
    Ok(())
}

fn seeds() -> Option<Range<u64>> {
    let Ok(text) = env::var("JUDGE_SEEDS") else {
        return Some(DEFAULT_SEEDS);
    };
    let (start, end) = text.split_once("..")?;
    let seeds = start.parse::<u64>().ok()?..end.parse().ok()?;
    (!seeds.is_empty()).then_some(seeds)
}

/// Prints one line to standard output. The details of a failure go to standard error.
fn run_seed(cluster: &Cluster, seed: u64) -> Result<()> {
    let clocks = Clocks::start();
    let start = clocks.mono();
    let mut trial = Trial::new(cluster, seed);
    let faults = faults::choose(&mut trial);
    let outcome = trial.run(&faults);
    let verdict = match &outcome {
        Ok(()) => "ok".to_owned(),
        Err(error) => {
            eprintln!("----- faults of seed {seed}\n{}", trial.events.join("\n"));
            format!("FAILED: {error:#}").replace('\n', " ")
        }
    };
    println!(
        "seed {seed}: {} s, {} writes, {} lost a conflict, {faults:?}: {verdict}",
        clocks.mono().since(start).as_secs(),
        trial.history.writes.len(),
        trial.history.losers().count(),
    );
    outcome.with_context(|| format!("repeat it with JUDGE_SEEDS={seed}..{}", seed + 1))
}
