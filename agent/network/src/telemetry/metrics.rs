//! The report as Prometheus text (exposition format 0.0.4).
//!
//! Each agent reports on itself and on its own edges; a whole mesh is scraped node by node, so that no number arrives
//! twice.

mod backup;
mod consumers;
mod registry;

use pgaa_core::clock::ClockVerdict;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::EdgeState;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::finding::{FindingCode, Health};
use pgaa_core::ids::NodeId;
use pgaa_core::replication::locks::{LockPeer, LocksReport};
use pgaa_core::status::{EdgeRow, StatusReport};
use registry::{Labels, Scrape, to_labels};
use std::collections::BTreeMap;

/// The media type of the text.
pub const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

fn flag_value(yes: bool) -> f64 {
    f64::from(u8::from(yes))
}

/// The metrics. `loop_age_ms` is the time since the agent's loop has turned.
#[must_use]
pub fn render_metrics(report: &StatusReport, loop_age_ms: u64) -> String {
    let mut text = Scrape::default();
    node_metrics(&mut text, report, loop_age_ms);
    serving_metrics(&mut text, report);
    site_home_metrics(&mut text, report);
    clock_metrics(&mut text, report);
    clock_pairs(&mut text, report);
    member_metrics(&mut text, report);
    edge_metrics(&mut text, report);
    tables_and_findings(&mut text, report);
    own_findings(&mut text, report);
    load_metrics(&mut text, report);
    let waiting = "Rows and tables that are queued for comparison with the other nodes.";
    text.plain("rows_waiting", waiting, report.rows.waiting as f64);
    let repaired = "Rows that were repaired since the agent started.";
    text.counter("rows_repaired", repaired, report.rows.repaired as f64);
    backup::backup_metrics(&mut text, report);
    consumers::consumer_metrics(&mut text, &report.consumers);
    text.into_text()
}

fn node_metrics(text: &mut Scrape, report: &StatusReport, loop_age_ms: u64) {
    let answered = &report.answered_by;
    let cluster = report
        .cluster
        .as_ref()
        .map_or("", |cluster| cluster.name.as_str());
    let info = to_labels(&[
        ("cluster", cluster),
        ("name", &answered.name),
        ("node", &answered.node.to_string()),
        ("version", &answered.version),
    ]);
    text.metric("node_info", "Who this is; always 1.", &[(info, 1.0)]);
    let ready = flag_value(report.node.state == NodeState::Ready);
    text.plain(
        "node_ready",
        "Is this node in the mesh, and takes writes?",
        ready,
    );
    let state = to_labels(&[("state", report.node.state.label())]);
    text.metric(
        "node_state",
        "The state this node is in; always 1.",
        &[(state, 1.0)],
    );
    let health = match report.health {
        Health::Ok => 0.0,
        Health::Degraded => 1.0,
        Health::Critical => 2.0,
    };
    text.plain("health", "0 ok, 1 degraded, 2 critical.", health);
    text.plain(
        "clients_allowed",
        "Can applications write here?",
        flag_value(report.node.gate_open),
    );
    let up = flag_value(report.node.postgres_error.is_none());
    text.plain("postgres_up", "Does the local PostgreSQL answer?", up);
    let pending = report.node.restart_pending.len() as f64;
    text.plain(
        "restart_pending",
        "Settings that wait for a restart of PostgreSQL.",
        pending,
    );
    let age_s = loop_age_ms as f64 / 1000.0;
    text.plain(
        "loop_age_seconds",
        "Time since the agent's loop has turned.",
        age_s,
    );
    if let Some(expires) = report.node.certificate_expires {
        let seconds = expires.0 as f64 / 1000.0;
        text.plain(
            "certificate_expiry_timestamp_seconds",
            "When the certificate ends, Unix time.",
            seconds,
        );
    }
}

fn lock_metrics(text: &mut Scrape, locks: &LocksReport) {
    text.plain(
        "lock_waits",
        "The sessions that wait for a row across the nodes.",
        locks.waiting as f64,
    );
    text.counter(
        "lock_requests",
        "The requests for the locks of other nodes' rows.",
        locks.requests as f64,
    );
    text.counter(
        "lock_wait_seconds",
        "The time that sessions have waited for rows across the nodes.",
        locks.wait_ms as f64 / 1e3,
    );
    text.counter(
        "lock_deadlocks",
        "The transactions that have failed in a deadlock between nodes.",
        locks.deadlocks as f64,
    );
    let present = |peer: &LockPeer| {
        (
            to_labels(&[("member", &peer.node)]),
            flag_value(peer.state == "present"),
        )
    };
    text.metric(
        "lock_peer_present",
        "Do row locks hold between this node and the member?",
        &locks.peers.iter().map(present).collect::<Vec<_>>(),
    );
}

/// The metrics that matter to applications, beside the node's state.
fn serving_metrics(text: &mut Scrape, report: &StatusReport) {
    let home = report.home.mesh == Some(report.answered_by.node);
    text.plain(
        "home",
        "Is this node the home of the mesh?",
        flag_value(home),
    );
    let cause = to_labels(&[("member", report.flow.cause.as_deref().unwrap_or_default())]);
    text.metric(
        "commit_delay_seconds",
        "The mean delay of a writing commit in the last second, and the member that is too slow.",
        &[(cause, report.flow.delay_us as f64 / 1e6)],
    );
    if let Some(locks) = &report.locks {
        lock_metrics(text, locks);
    }
    let Some(durability) = &report.durability else {
        return;
    };
    text.plain(
        "copies",
        "How many nodes have a commit before it returns; with durability.strict it waits for pgaa_copies_wanted.",
        f64::from(durability.copies),
    );
    text.plain(
        "copies_wanted",
        "How many nodes should have a commit before it returns.",
        f64::from(durability.copies_wanted),
    );
    text.counter(
        "commits_released",
        "Commits that returned early since the agent started, because another node needed their locks.",
        durability.released as f64,
    );
}

/// Adds the metrics of the sites' homes. A node that isn't ready reports none, because it may not know the homes yet.
fn site_home_metrics(text: &mut Scrape, report: &StatusReport) {
    let home = &report.home;
    if home.sites.is_empty() || report.node.state != NodeState::Ready {
        return;
    }
    let mut by_site = |name, help, holds: &dyn Fn(&str) -> bool| {
        let sample = |site: &String| (to_labels(&[("site", site)]), flag_value(holds(site)));
        text.metric(
            name,
            help,
            &home.sites.keys().map(sample).collect::<Vec<_>>(),
        );
    };
    by_site("site_home", "Is this node the home of the site?", &|site| {
        home.of_site(site) == Some(report.answered_by.node)
    });
    by_site(
        "site_home_away",
        "Is the home of the site in another site?",
        &|site| home.stand_in(site, &report.members).is_some(),
    );
    by_site(
        "site_home_missing",
        "Does this node know of no home of the site?",
        &|site| home.of_site(site).is_none(),
    );
}

fn clock_metrics(text: &mut Scrape, report: &StatusReport) {
    let clock = &report.node.clock;
    let synchronized = flag_value(clock.verdict == ClockVerdict::Synchronized);
    text.plain(
        "clock_synchronized",
        "Is the clock's error bound small enough?",
        synchronized,
    );
    if let Some(error) = clock.error_us {
        let offset = clock.offset_us as f64 / 1e6;
        text.plain(
            "clock_offset_seconds",
            "Estimated offset from true time; ahead is positive.",
            offset,
        );
        text.plain(
            "clock_error_seconds",
            "The most the clock can be wrong by.",
            error as f64 / 1e6,
        );
    }
}

/// How far the others' clocks are from this node's, as it has measured.
fn clock_pairs(text: &mut Scrape, report: &StatusReport) {
    let own = report.answered_by.node;
    let name = |node: NodeId| {
        let member = report.members.iter().find(|member| member.node == node);
        member.map_or_else(|| node.to_string(), |member| member.name.clone())
    };
    let rows = report.clock.rows.iter().filter(|row| row.from == own);
    let (mut offsets, mut errors) = (Vec::new(), Vec::new());
    for row in rows {
        let labels = to_labels(&[("member", &name(row.to))]);
        offsets.push((labels.clone(), row.offset_us as f64 / 1e6));
        errors.push((labels, row.error_us as f64 / 1e6));
    }
    text.metric(
        "clock_member_offset_seconds",
        "How far this member's clock is ahead of this node's.",
        &offsets,
    );
    text.metric(
        "clock_member_error_seconds",
        "How much that offset can be wrong by.",
        &errors,
    );
    let odd: Vec<(Labels, f64)> = report
        .members
        .iter()
        .map(|member| {
            let odd = flag_value(report.clock.odd.contains(&member.node));
            (to_labels(&[("member", &member.name)]), odd)
        })
        .collect();
    text.metric(
        "clock_odd",
        "Does a majority contradict this member's clock?",
        &odd,
    );
}

fn member_metrics(text: &mut Scrape, report: &StatusReport) {
    let ready = report.cluster.as_ref().map_or(0, |cluster| cluster.ready);
    text.plain(
        "members",
        "Members of the cluster.",
        report.members.len() as f64,
    );
    text.plain("members_ready", "Members that are ready.", ready as f64);
    let reach: Vec<(Labels, f64)> = report
        .members
        .iter()
        .filter(|member| !member.local)
        .map(|member| {
            (
                to_labels(&[("member", &member.name)]),
                flag_value(member.reach == Reach::Up),
            )
        })
        .collect();
    text.metric("member_up", "Does this member answer this node?", &reach);
}

fn edge_metrics(text: &mut Scrape, report: &StatusReport) {
    let own = report.answered_by.node;
    let name = |edge: &EdgeRow, provider: bool| {
        let node = if provider {
            edge.provider
        } else {
            edge.subscriber
        };
        let member = report.members.iter().find(|member| member.node == node);
        member.map_or_else(|| node.to_string(), |member| member.name.clone())
    };
    let inbound: Vec<&EdgeRow> = report
        .edges
        .iter()
        .filter(|e| e.subscriber == own)
        .collect();
    let samples = |value: &dyn Fn(&EdgeRow) -> Option<f64>| -> Vec<(Labels, f64)> {
        let sample =
            |edge: &&EdgeRow| Some((to_labels(&[("provider", &name(edge, true))]), value(edge)?));
        inbound.iter().filter_map(sample).collect()
    };
    let replicating = samples(&|edge| Some(flag_value(edge.state == EdgeState::Replicating)));
    text.metric(
        "edge_replicating",
        "Do changes of this provider arrive here?",
        &replicating,
    );
    let states: Vec<(Labels, f64)> = inbound
        .iter()
        .map(|edge| {
            let provider = name(edge, true);
            (
                to_labels(&[("provider", &provider), ("state", edge.state.label())]),
                1.0,
            )
        })
        .collect();
    text.metric(
        "edge_state",
        "The state of the edge from this provider; always 1.",
        &states,
    );
    text.metric(
        "edge_spool_bytes",
        "Changes of this provider that are received here, and wait to be applied.",
        &samples(&|edge| Some(edge.spool_bytes as f64)),
    );
    let lags = samples(&|edge| edge.lag_ms.map(|lag| lag as f64 / 1e3));
    text.metric(
        "edge_lag_seconds",
        "From a commit on this provider to its arrival here.",
        &lags,
    );
    let retained: Vec<(Labels, f64)> = report
        .edges
        .iter()
        .filter(|edge| edge.provider == own)
        .filter_map(|edge| {
            let bytes = edge.retained_bytes? as f64;
            Some((to_labels(&[("subscriber", &name(edge, false))]), bytes))
        })
        .collect();
    text.metric(
        "slot_retained_bytes",
        "WAL retained here for this subscriber.",
        &retained,
    );
}

fn tables_and_findings(text: &mut Scrape, report: &StatusReport) {
    let tables = &report.tables;
    text.plain(
        "tables_replicated",
        "Tables that are replicated.",
        tables.replicated.len() as f64,
    );
    let waiting = tables.waiting.len() as f64;
    text.plain(
        "tables_waiting",
        "Tables that wait to be replicated.",
        waiting,
    );
    let found: Vec<(Labels, f64)> = [
        ("degraded", Health::Degraded),
        ("critical", Health::Critical),
    ]
    .into_iter()
    .map(|(word, severity)| {
        let count = report
            .findings
            .iter()
            .filter(|f| f.severity == severity)
            .count();
        (to_labels(&[("severity", word)]), count as f64)
    })
    .collect();
    text.metric(
        "findings",
        "Problems that need attention, by severity.",
        &found,
    );
    text.plain(
        "waiting_on",
        "Things that are waited for.",
        report.waiting_on.len() as f64,
    );
}

/// Alerts take the cause from the label `code`. Each node has only its own, so that a problem alerts once.
fn own_findings(text: &mut Scrape, report: &StatusReport) {
    let mut counts: BTreeMap<Labels, f64> = BTreeMap::new();
    for finding in &report.findings {
        let severity = match finding.severity {
            _ if finding.code.known() == Some(FindingCode::MemberProblem) => continue,
            Health::Ok => continue,
            Health::Degraded => "degraded",
            Health::Critical => "critical",
        };
        let code = finding.code.stable_name();
        *counts
            .entry(to_labels(&[("code", code), ("severity", severity)]))
            .or_default() += 1.0;
    }
    text.metric(
        "problems",
        "Problems that this node has found, by code.",
        &Vec::from_iter(counts),
    );
}

fn load_metrics(text: &mut Scrape, report: &StatusReport) {
    let node = &report.node;
    let help = "Conflicts that this node has met since the agent started, without routine updates.";
    text.counter("conflicts", help, report.conflicts.since_start as f64);
    text.counter(
        "agent_starts",
        "How often this agent has started.",
        node.generation as f64,
    );
    if let Some(behind_ms) = node.behind_ms {
        let help = "How far this node is behind the members that answer; it rises while an edge has stopped.";
        text.plain("behind_seconds", help, behind_ms as f64 / 1e3);
    }
    if let Some(flush_us) = node.flush_us {
        text.plain(
            "wal_flush_seconds",
            "The duration of the last probe's WAL flush; it rises while the disk hangs.",
            flush_us as f64 / 1e6,
        );
    }
    if let Some(commit_us) = node.commit_us {
        text.plain("commit_seconds", "The duration of the last probe's flush and its wait for copies; it rises while commits wait.", commit_us as f64 / 1e6);
    }
    if let Some(age_ms) = node.oldest_transaction_ms {
        text.plain(
            "oldest_transaction_age_seconds",
            "The age of the oldest transaction of an application.",
            age_ms as f64 / 1e3,
        );
    }
    if let Some(disk) = node.wal_disk {
        text.plain(
            "wal_disk_free_bytes",
            "Free space on the file system of the WAL.",
            disk.free_bytes as f64,
        );
        text.plain(
            "wal_disk_size_bytes",
            "The size of that file system.",
            disk.total_bytes as f64,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgaa_core::wal_guard::DiskFacts;
    use pgaa_fixtures as fixture;

    #[test]
    fn a_problem_is_labelled_with_its_stable_name() {
        let mut report = fixture::odd_clock();
        report.findings.truncate(1);
        for (code, label) in [
            (FindingCode::RowNotRepaired, "row_not_mended"),
            (FindingCode::WalDiscarded, "wal_discarded"),
        ] {
            report.findings[0].code = code.into();
            let text = render_metrics(&report, 0);
            let series = text.lines().filter(|it| it.starts_with("pgaa_problems"));
            let expected = format!("pgaa_problems{{code=\"{label}\",severity=\"critical\"}} 1");
            assert_eq!(Vec::from_iter(series), [expected]);
        }
    }

    #[test]
    fn the_alerts_and_the_dashboard_use_only_metrics_that_exist() {
        let mut report = fixture::backed_up();
        report.home.sites.insert("fra".to_owned(), None);
        report.findings = fixture::odd_clock().findings;
        report.clock = fixture::odd_clock().clock;
        report.edges = fixture::odd_clock().edges;
        (report.node.behind_ms, report.node.oldest_transaction_ms) = (Some(0), Some(0));
        (report.node.flush_us, report.node.commit_us) = (Some(0), Some(0));
        report.node.wal_disk = Some(DiskFacts {
            total_bytes: 2,
            free_bytes: 1,
            wal_bytes: 1,
        });
        let text = render_metrics(&report, 0);
        let shipped = concat!(
            include_str!("../../../../packaging/usr/share/pgaa/monitoring/alerts.yml"),
            include_str!("../../../../packaging/usr/share/pgaa/monitoring/dashboard.json")
        );
        let words = shipped.split(|c: char| !c.is_alphanumeric() && c != '_');
        for name in words.filter(|word| word.starts_with("pgaa_")) {
            assert!(text.contains(&format!("# TYPE {name} ")), "{name}");
        }
    }

    #[test]
    fn the_metrics_tell_of_this_node_and_its_edges() {
        let mut report = fixture::odd_clock();
        report.members[2].name = "a\"b\\c\nd".to_owned();
        report.rows.repaired = 7;
        let text = render_metrics(&report, 1_500);
        for line in [
            "pgaa_node_ready 1",
            "pgaa_clients_allowed 1",
            "# TYPE pgaa_rows_repaired_total counter",
            "pgaa_rows_repaired_total 7",
            "pgaa_edge_lag_seconds{provider=\"node-2\"} 0.022",
            "pgaa_clock_error_seconds 0.0062",
            "pgaa_health 2",
            "pgaa_loop_age_seconds 1.5",
            "pgaa_edge_state{provider=\"a\\\"b\\\\c\\nd\",state=\"down\"} 1",
            "pgaa_edge_replicating{provider=\"node-2\"} 1",
            "pgaa_slot_retained_bytes{subscriber=\"a\\\"b\\\\c\\nd\"} 5300000000",
            "pgaa_clock_member_offset_seconds{member=\"node-2\"} 0.00012",
            "pgaa_clock_odd{member=\"node-2\"} 0",
            "pgaa_clock_odd{member=\"a\\\"b\\\\c\\nd\"} 1",
            "pgaa_findings{severity=\"critical\"} 2",
            "pgaa_problems{code=\"clock_odd\",severity=\"critical\"} 1",
            "# TYPE pgaa_conflicts_total counter",
        ] {
            assert!(
                text.lines().any(|there| there == line),
                "no line {line} in\n{text}"
            );
        }
        assert!(
            !text.contains("provider=\"node-1\""),
            "another node's edge is told of\n{text}"
        );
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let value = line.rsplit(' ').next().unwrap();
            assert!(value.parse::<f64>().is_ok(), "{line}");
        }
    }
}
