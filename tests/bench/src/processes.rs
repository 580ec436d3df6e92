//! The processes of nodes by their kind: processor time and memory.

use crate::rest::mib;
use crate::{cpu, report};
use anyhow::Result;
use pgaa_harness::node::Node;
use pgaa_harness::process::descendants;
use std::collections::BTreeMap;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

/// The beginnings of the titles of the server's processes, and what they are.
const KINDS: [(&str, &str); 9] = [
    ("postgres: pgaa lock worker", "lock workers"),
    ("postgres: pgaa prefetcher", "prefetchers"),
    ("postgres: pgaa receiver", "receivers"),
    ("postgres: walsender", "WAL senders"),
    ("postgres: pglogical apply", "apply workers"),
    ("postgres: logical replication worker", "apply workers"),
    ("postgres: postgres ", "the agents' sessions"),
    ("postgres: app ", "applications' sessions"),
    ("", "the rest of the servers"),
];

/// A figure for each kind of process.
pub type ByKind = BTreeMap<&'static str, f64>;

/// The kind and ID of each process.
fn list(nodes: &[&Node]) -> Result<Vec<(&'static str, u32)>> {
    let mut found = Vec::new();
    for node in nodes {
        found.extend(node.agent_pid().map(|pid| ("agents", pid)));
        let postmaster = cpu::postmaster(node)?;
        for pid in descendants(postmaster)?.into_iter().chain([postmaster]) {
            let title = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let kind = KINDS.iter().find(|(start, _)| title.starts_with(start));
            found.extend(kind.map(|(_, kind)| (*kind, pid)));
        }
    }
    Ok(found)
}

/// The processor time of each process at one moment. A process that has ended counts for its postmaster.
pub struct Times(BTreeMap<(&'static str, u32), f64>);

impl Times {
    pub fn of(nodes: &[&Node]) -> Result<Times> {
        let with_time = |(kind, pid)| Some(((kind, pid), cpu::seconds(pid).ok()?));
        Ok(Times(
            list(nodes)?.into_iter().filter_map(with_time).collect(),
        ))
    }

    /// Seconds since an earlier moment.
    pub fn since(&self, earlier: &Times) -> ByKind {
        let mut used = ByKind::new();
        for (process, time) in &self.0 {
            *used.entry(process.0).or_default() += time - earlier.0.get(process).unwrap_or(&0.0);
        }
        // The postmaster was charged with the whole life of those that have ended.
        let ended = earlier.0.iter().filter(|it| !self.0.contains_key(it.0));
        *used.entry(KINDS[KINDS.len() - 1].1).or_default() -= ended.map(|it| it.1).sum::<f64>();
        used
    }
}

/// The private memory of the largest process of each kind, MiB.
pub fn largest_memory(nodes: &[&Node]) -> Result<ByKind> {
    let mut largest = ByKind::new();
    for (kind, pid) in list(nodes)? {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let most = largest.entry(kind).or_default();
        *most = most.max(mib(&status, "RssAnon:").unwrap_or(0.0));
    }
    Ok(largest)
}

/// Reports what these nodes use while nothing happens.
pub fn report_rest(nodes: &[&Node], rest: Duration) -> Result<()> {
    let before = Times::of(nodes)?;
    sleep(rest);
    let used = Times::of(nodes)?.since(&before);
    let share = |seconds: f64| format!("{:.2} % of a core", 100.0 * seconds / rest.as_secs_f64());
    for (kind, seconds) in &used {
        report(
            &format!("at rest, all nodes: {kind}"),
            &share(*seconds),
            "none",
        );
    }
    let of_one = used.values().sum::<f64>() / nodes.len() as f64;
    report("at rest, one node", &share(of_one), "1 %");
    Ok(())
}
