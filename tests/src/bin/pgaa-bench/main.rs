//! `make bench`: what the agent costs and gains, all measured in one run on one machine.
//!
//! Formation and overhead are ratios of two things that were measured side by side; absolute
//! numbers stand beside their goals. `pgaa-bench formation`, `join`, `verify`, `repair`, `keyless`,
//! `copies`, `migration`, `merge`, `far`, `large`, `restore`, `rates`, `stream`, `order`, `tables`, `sixteen`,
//! `rest` and `overhead` measure a part alone; `admission`, `copy`, `pause` and `crossed` those
//! of `join`. Must not decide whether anything passed: machines differ.

mod copies;
mod cpu;
mod formation;
mod join;
mod keyless;
mod large_join;
mod merge;
mod migration;
mod order;
mod overhead;
mod pause;
mod rates;
mod repair;
mod rest;
mod restore;
mod script;
mod sixteen;
mod stream;
mod tables;
mod verify;

use anyhow::{Result, bail};
use pgaa_tests::node::Node;
use pgaa_tests::scenario::play;
use pgaa_tests::stale::be_alone;
use std::process::ExitCode;
use std::time::Duration;

/// How long anything here may take before it counts as broken.
const NEVER: Duration = Duration::from_secs(120);

/// Measures something, and reports it.
type Measure = fn() -> Result<()>;

/// What can be measured alone.
const PARTS: [&str; 22] = [
    "formation",
    "join",
    "admission",
    "copy",
    "pause",
    "crossed",
    "far",
    "large",
    "restore",
    "merge",
    "verify",
    "repair",
    "keyless",
    "copies",
    "migration",
    "rates",
    "stream",
    "order",
    "tables",
    "sixteen",
    "rest",
    "overhead",
];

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
    let asked: Vec<String> = std::env::args().skip(1).collect();
    if let Some(unknown) = asked.iter().find(|part| !PARTS.contains(&part.as_str())) {
        bail!("{unknown:?} is none of {}", PARTS.join(", "));
    }
    be_alone()?;
    let wanted = |part: &str| asked.is_empty() || asked.iter().any(|name| name == part);
    let parts: [(&str, Measure); 4] = [
        ("far", large_join::far),
        ("large", large_join::large),
        ("restore", restore::measure),
        ("merge", merge::compare),
    ];
    parts
        .iter()
        .filter(|(name, _)| wanted(name))
        .try_for_each(|(_, measure)| measure())?;
    if wanted("formation") {
        formation::compare(3)?;
        formation::compare(5)?;
    }
    let joins: [(&str, Measure); 4] = [
        ("admission", join::admission),
        ("copy", join::compare_copies),
        ("pause", pause::measure),
        ("crossed", join::crossed),
    ];
    for (part, measure) in joins {
        if wanted("join") || wanted(part) {
            measure()?;
        }
    }
    let others: [(&str, Measure); 10] = [
        ("verify", verify::compare),
        ("repair", repair::measure),
        ("keyless", keyless::measure),
        ("copies", copies::measure),
        ("migration", migration::measure),
        ("rates", rates::compare),
        ("stream", stream::compare),
        ("order", order::measure),
        ("tables", tables::measure),
        ("sixteen", sixteen::measure),
    ];
    for (part, measure) in others {
        if wanted(part) {
            measure()?;
        }
    }
    if !wanted("rest") && !wanted("overhead") {
        return Ok(());
    }
    play(3, |cluster| {
        cluster.await_assembly(NEVER)?;
        if wanted("rest") {
            rest::measure(cluster)?;
        }
        if wanted("overhead") {
            overhead::measure(cluster)?;
        }
        Ok(())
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
