//! What merging costs: pgbench on three nodes at a fixed rate, with and without counters.

use crate::{NEVER, cpu, median, report};
use anyhow::Result;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::run;
use pgaa_harness::scenario::play;
use std::thread;

const ROUNDS: usize = 3;

/// The nodes write different branches, so that the plain rounds don't pay for conflicts.
const SCRIPT: &str = r"\set aid random(1, 100000) + :node * 100000
\set tid random(1, 10) + :node * 10
\set delta random(-5000, 5000)
begin;
update pgbench_accounts set abalance = abalance + :delta where aid = :aid;
select abalance from pgbench_accounts where aid = :aid;
update pgbench_tellers set tbalance = tbalance + :delta where tid = :tid;
update pgbench_branches set bbalance = bbalance + :delta where bid = :node + 1;
insert into pgbench_history values (:tid, :node + 1, :aid, :delta, now());
end;
";

pub fn compare() -> Result<()> {
    play(3, |cluster| {
        cluster.await_assembly(NEVER)?;
        let first = &cluster.nodes()[0];
        run(first.application(first, "pgbench").args(["-iq", "-s3"]))?;
        std::fs::write(first.file("script"), SCRIPT)?;
        let (mut plain, mut merged) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            plain.push(round(cluster, "null")?);
            merged.push(round(cluster, "'@merge(add)'")?);
        }
        let (plain, merged) = (median(&mut plain), median(&mut merged));
        report(
            "processors' time of pgbench, with counters / without",
            &format!("{merged:.1} s / {plain:.1} s = {:.2}", merged / plain),
            "1.50",
        );
        Ok(())
    })
}

fn round(cluster: &Cluster, comment: &str) -> Result<f64> {
    let first = &cluster.nodes()[0];
    for column in ["accounts.abalance", "tellers.tbalance", "branches.bbalance"] {
        first.application_sql(&format!("comment on column pgbench_{column} is {comment}"))?;
    }
    let drain = || {
        cluster.eventually(NEVER, "all has arrived", |_| {
            first.order(&["wait", "--for=converged"]).map(drop)
        })
    };
    cluster.await_schema_within(NEVER, first)?;
    drain()?;
    let before = cpu::machine()?;
    thread::scope(|scope| {
        let runs: Vec<_> = cluster
            .nodes()
            .iter()
            .enumerate()
            .map(|(number, node)| {
                scope.spawn(move || {
                    run(node
                        .application(node, "pgbench")
                        .args(["-n", "-t2000", "-R150", &format!("-Dnode={number}"), "-f"])
                        .arg(first.file("script")))
                })
            })
            .collect();
        runs.into_iter()
            .flat_map(thread::ScopedJoinHandle::join)
            .try_for_each(|outcome| outcome.map(drop))
    })?;
    drain()?;
    Ok(cpu::machine()? - before)
}
