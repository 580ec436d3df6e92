//! Repairing a million missing rows, against inserting and replicating them. `ROWS` asks for another number, and
//! `COMMIT_ROWS` for smaller commits than one of all rows.

use crate::{NEVER, number_or, report};
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use pgaa_harness::session::Session;

/// Measures and reports.
pub fn measure() -> Result<()> {
    let rows = number_or("ROWS", 1_000_000)?;
    let step = number_or("COMMIT_ROWS", rows)?;
    play(3, |cluster| {
        let [a, _, c] = cluster.each()?;
        cluster.await_assembly(NEVER)?;
        cluster.change_schema("create table bulk (id int primary key, note text)")?;
        let clocks = pgaa_base::clock::Clocks::start();
        let began = clocks.mono();
        Session::open(a)?.for_long_statements().query(&format!(
            "do $$ begin for low in 1..{rows} by {step} loop
                 insert into bulk select i, md5(i::text) from generate_series(low, least(low + {step} - 1, {rows})) as i; commit;
             end loop; end $$"
        ))?;
        a.ask_within(600, &["wait", "--for=converged", "--timeout=10m"])?;
        let replicated = clocks.mono().since(began);
        have_all(cluster, rows)?;
        c.sql_unsent("delete from bulk")?;
        c.sql_patiently("vacuum bulk")?;
        let began = clocks.mono();
        let done = a.ask_within(3600, &["verify", "--repair", "--no-throttle", "bulk"])?;
        let repaired = clocks.mono().since(began);
        ensure!(done.status.success(), "verify ended with {}", done.status);
        have_all(cluster, rows)?;
        let ratio = repaired.div_duration_f64(replicated);
        report(
            &format!("inserting and replicating {rows} rows"),
            &format!("{replicated:.1?}"),
            "none",
        );
        report("repairing them", &format!("{repaired:.1?}"), "none");
        report("repairing / replicating", &format!("{ratio:.1}"), "2");
        for node in cluster.nodes() {
            report(
                &format!("peak memory of the agent of {}", node.name()),
                &peak_memory(node)?,
                "200 MB",
            );
        }
        Ok(())
    })
}

fn have_all(cluster: &Cluster, rows: u32) -> Result<()> {
    for node in cluster.nodes() {
        let found = node.sql("select count(*) from bulk where note = md5(id::text)")?;
        ensure!(
            found == rows.to_string(),
            "{} has {found} rows",
            node.name()
        );
    }
    Ok(())
}

fn peak_memory(node: &Node) -> Result<String> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.agent_pid()?))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    Ok(peak.context("no VmHWM")?.trim().to_owned())
}
