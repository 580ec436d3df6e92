//! The backup metrics. Every node reports its view of the repository, and the owner also its WAL.

use super::{Labels, Scrape, flag_value, to_labels};
use pgaa_core::status::{BackupReport, StatusReport};
use pgaa_core::time::Wall;

pub(super) fn backup_metrics(text: &mut Scrape, report: &StatusReport) {
    if let Some(backup) = &report.backup {
        owner_metrics(text, report, backup);
        repository_metrics(text, backup);
    }
    let Some(proofs) = &report.proofs else {
        return;
    };
    if let Some(proof) = &proofs.held {
        let proven = "Up to which time the newest verified backup was restored, Unix time.";
        text.plain(
            "backup_verified_timestamp_seconds",
            proven,
            unix_seconds(proof.moment),
        );
    }
    let failed = proofs.failed.is_some();
    text.plain(
        "backup_unproven",
        "Has the newest verification of a backup failed?",
        flag_value(failed),
    );
}

fn owner_metrics(text: &mut Scrape, report: &StatusReport, backup: &BackupReport) {
    let own = report.answered_by.node;
    let owners: Vec<(Labels, f64)> = backup
        .owners
        .iter()
        .map(|owner| {
            (
                to_labels(&[("member", &owner.name)]),
                flag_value(owner.reachable),
            )
        })
        .collect();
    text.metric(
        "backup_owner",
        "Who owns the backups; 1 if it answers this node.",
        &owners,
    );
    let owns = backup.owners.first().is_some_and(|first| first.node == own);
    text.plain(
        "backup_owned_here",
        "Does this node own the backups?",
        flag_value(owns),
    );
    let troubled = backup.owners.iter().any(|owner| !owner.problem.is_empty());
    text.plain(
        "backup_problem",
        "Is something wrong with archiving or taking backups?",
        flag_value(troubled),
    );
    let waiting = "WAL of this node that waits for the repository.";
    text.plain("backup_waiting_bytes", waiting, backup.waiting_bytes as f64);
    if let Some(most) = backup.waiting_bytes_max {
        let may = "How much of it may wait before it is discarded.";
        text.plain("backup_waiting_limit_bytes", may, most as f64);
    }
    if let Some(running) = &backup.running {
        let kind = to_labels(&[("kind", running.kind.label())]);
        let ratio = f64::from(running.percent) / 100.0;
        let help = "How much of the database the running backup has copied.";
        text.metric("backup_running_ratio", help, &[(kind, ratio)]);
    }
}

fn repository_metrics(text: &mut Scrape, backup: &BackupReport) {
    if let Some(last) = &backup.last {
        let kind = to_labels(&[("kind", last.kind.label())]);
        let help = "When the newest backup was complete, Unix time.";
        text.metric(
            "backup_last_timestamp_seconds",
            help,
            &[(kind, unix_seconds(last.stopped_at))],
        );
    }
    let from = backup.windows.iter().map(|window| window.from).min();
    let until = backup.windows.iter().map(|window| window.until).max();
    if let (Some(from), Some(until)) = (from, until) {
        let help = "The first moment that can be restored, Unix time.";
        text.plain(
            "backup_restorable_from_timestamp_seconds",
            help,
            unix_seconds(from),
        );
        let help = "The last one, as far as this node knows.";
        text.plain(
            "backup_restorable_until_timestamp_seconds",
            help,
            unix_seconds(until),
        );
    }
    let gaps = "Gaps between, in which nothing can be restored.";
    text.plain("backup_gaps", gaps, backup.gaps.len() as f64);
}

fn unix_seconds(at: Wall) -> f64 {
    at.0 as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use crate::telemetry::metrics::render_metrics;
    use pgaa_fixtures as fixture;

    #[track_caller]
    fn tells(text: &str, lines: &[&str]) {
        for line in lines {
            let there = text.lines().any(|there| there == *line);
            assert!(there, "no line {line} in\n{text}");
        }
    }

    #[test]
    fn the_owner_the_window_and_the_gap_are_told() {
        let text = render_metrics(&fixture::backed_up(), 0);
        tells(
            &text,
            &[
                "pgaa_backup_owner{member=\"node-1\"} 1",
                "pgaa_backup_owned_here 1",
                "pgaa_backup_problem 0",
                "pgaa_backup_waiting_bytes 0",
                "pgaa_backup_last_timestamp_seconds{kind=\"differential\"} 1795135089",
                "pgaa_backup_restorable_until_timestamp_seconds 1795221459",
                "pgaa_backup_gaps 1",
                "pgaa_backup_running_ratio{kind=\"differential\"} 0.42",
                "pgaa_backup_waiting_limit_bytes 20000000000",
                "pgaa_backup_restorable_from_timestamp_seconds 1794875889",
            ],
        );
    }

    #[test]
    fn trouble_is_told_and_what_is_not_known_is_not() {
        let text = render_metrics(&fixture::backups_in_trouble(), 0);
        tells(
            &text,
            &[
                "pgaa_backup_owner{member=\"node-3\"} 0",
                "pgaa_backup_problem 1",
                "pgaa_backup_waiting_bytes 1600000000",
                "pgaa_backup_gaps 0",
            ],
        );
        for name in ["last_timestamp_seconds", "restorable", "running"] {
            assert!(!text.contains(&format!("pgaa_backup_{name}")), "{text}");
        }
        let off = render_metrics(&fixture::mesh(), 0);
        assert!(!off.contains("pgaa_backup"), "{off}");
    }
}
