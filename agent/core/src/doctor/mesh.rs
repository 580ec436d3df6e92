//! The checklist of a node in a mesh. Every problem of `status` is in it, under the check that it belongs to.

use super::database::NAMED_MAX;
use super::homes::{HomeFacts, check_homes};
use super::server::compare_settings;
use super::sites::{check_sites, voters};
use super::{Check, CheckLine, Checkup, DatabaseFacts, ServerFacts};
use crate::backup::coverage::archive_period;
use crate::clock::ClockVerdict;
use crate::cluster::reachability::Reach;
use crate::cluster::record::EdgeState;
use crate::cluster::state::NodeState;
use crate::conflicts::report::{HotSpot, Suggestion};
use crate::doctor::sizing::Resources;
use crate::failover::durability::DurabilityPolicy;
use crate::finding::{Finding, FindingCode, Health};
use crate::schema::unreplicated::UnreplicatedKind;
use crate::status::StatusReport;
use crate::wal_guard::format_size;
use std::time::Duration;

/// The time for a segment's upload, and for the news of it to reach all nodes.
const ARCHIVE_SLACK: Duration = Duration::from_secs(45);

/// The number of conflicts a day from which a table needs one writer.
const CONFLICTS_MAX: u64 = 10;

/// Prometheus scrapes more often.
const SCRAPE_AGE_MAX: Duration = Duration::from_secs(600);

const DAY_MS: i64 = 86_400_000;

/// All that the checklist reads.
#[derive(Debug, Clone)]
pub struct MeshFacts<'a> {
    /// This node's status.
    pub report: &'a StatusReport,
    /// The facts of the node's database.
    pub database: DatabaseFacts,
    /// The facts of the node's server.
    pub server: ServerFacts,
    /// The servers of the other members by name, or why one can't be read.
    pub others: Vec<(String, Result<ServerFacts, String>)>,
    /// The machine's memory.
    pub memory_bytes: u64,
    /// The resources that the server may use.
    pub machine: Resources,
    /// The tables with the most conflicts in the last day.
    pub hot_tables: Vec<HotSpot>,
    /// Comments that would end such conflicts.
    pub suggestions: Vec<Suggestion>,
    /// Does only the home take writes?
    pub has_one_writer: bool,
    /// The sites' roles.
    pub homes: HomeFacts,
    /// The settings for synchronous replication.
    pub durability: DurabilityPolicy,
    /// How long ago the metrics were read, if ever.
    pub scrape_age: Option<Duration>,
    /// `backup.archive_timeout_s`
    pub archive_timeout_s: u32,
}

/// The checklist.
#[must_use]
pub fn of_mesh(facts: &MeshFacts<'_>) -> Checkup {
    let MeshFacts {
        report,
        database,
        server,
        memory_bytes,
        ..
    } = facts;
    let senders = report.members.len() as u64;
    let round_trips = report.clock.rows.iter().map(|row| row.round_trip_us);
    let checks = [
        facts.check_nodes(),
        check_sites(report, &facts.durability),
        check_homes(&report.home, &facts.homes),
        facts.status(),
        database.check_keys(),
        facts.start_observed_check("sequences").or_ok(
            "no two nodes generate the same values, and no sequence is running out. Applications that need \
             rising or dense keys, such as Synapse and MediaWiki's updater, need writes.mode = \"home\"",
        ),
        facts.check_unreplicated("large_objects", |kind| kind == UnreplicatedKind::LargeObject),
        facts.check_unreplicated("unreplicated", |kind| kind != UnreplicatedKind::LargeObject),
        database.long_transactions(),
        facts.check_conflicts(),
        server.sender_timeout(round_trips.max()),
        server.decoding_memory(*memory_bytes, senders),
        server.check_memory(*memory_bytes, senders, database.size_bytes),
        server.check_sizing(facts.machine),
        facts.check_settings(),
        facts.check_clocks(),
        facts.check_slots(),
        facts.check_disk(),
        facts.check_certificates(),
        facts.check_backups(),
        facts.check_monitoring(),
    ];
    Checkup::new(format!("node {}", report.answered_by.name), checks.concat())
}

/// The checklist of a node without a server.
#[must_use]
pub fn of_witness(report: &StatusReport, durability: &DurabilityPolicy) -> Checkup {
    let mut status = Check::new("status");
    for finding in report.findings.iter().filter(|it| it.severity > Health::Ok) {
        status.add(finding.severity, &finding.text, &finding.command);
    }
    let checks = [
        status.or_ok(format!(
            "this witness is {}, and its status shows no problem",
            report.node.state.label()
        )),
        check_sites(report, durability),
    ];
    Checkup::new(
        format!("witness {}", report.answered_by.name),
        checks.concat(),
    )
}

/// The check that shows a finding.
fn check_of(finding: &Finding) -> &'static str {
    use FindingCode as Code;
    let origin = finding.subject.origin.as_ref();
    let original_code = origin.map_or(&finding.code, |it| &it.code);
    match finding.code.known() {
        Some(Code::PartitionedBySequence | Code::PlainSequence | Code::SequenceEnds) => "sequences",
        Some(
            Code::SettingDrift
            | Code::RestartPending
            | Code::HbaError
            | Code::ModuleMissing
            | Code::RestartUnsafe
            | Code::StartFailed
            | Code::ConfigRefused,
        ) => "settings",
        Some(
            Code::DiskFull
            | Code::DataUnusable
            | Code::SystemDiskFull
            | Code::WalDiskUnknown
            | Code::PagesDamaged
            | Code::TransactionRetainsWal,
        ) => "disk",
        Some(Code::ArchiveFailing | Code::WalDiscarded) => "backups",
        Some(Code::CertificateExpires) => "certificates",
        _ if finding.code.starts_with("backup_") => "backups",
        _ if finding.code.starts_with("clock") => "clocks",
        _ if finding.code.starts_with("slot_") => "slots",
        // A consumer's slot belongs to the mesh, whichever member reports it.
        _ if original_code.starts_with("consumer_") => "slots",
        _ => "status",
    }
}

impl MeshFacts<'_> {
    /// A part of the list in `status`. What may hold data that others miss is a problem.
    fn check_unreplicated(
        &self,
        name: &'static str,
        takes: fn(UnreplicatedKind) -> bool,
    ) -> Vec<CheckLine> {
        let (mut check, mut intended) = (self.start_observed_check(name), Vec::new());
        for one in self
            .report
            .tables
            .unreplicated
            .iter()
            .filter(|one| takes(one.kind))
        {
            let text = format!("only on this node: {}", one.in_words(NAMED_MAX));
            let command = one
                .kind
                .command(one.names.first().map_or("", String::as_str));
            match command.filter(|_| one.kind.holds_data()) {
                Some(command) => check.warn(text, command),
                None => intended.push(text),
            }
        }
        intended
            .into_iter()
            .for_each(|text| check.add(Health::Ok, text, ""));
        check.or_ok("nothing stays on this node")
    }

    /// A check, with the problems of `status` that belong to it.
    fn start_check(&self, name: &'static str) -> Check {
        let mut check = Check::new(name);
        for finding in &self.report.findings {
            if finding.severity > Health::Ok && check_of(finding) == name {
                check.add(finding.severity, &finding.text, &finding.command);
            }
        }
        check
    }

    /// Starts a check that depends on facts that only a ready node observes.
    fn start_observed_check(&self, name: &'static str) -> Check {
        let (mut check, state) = (self.start_check(name), self.report.node.state);
        if state != NodeState::Ready {
            check.add(
                Health::Ok,
                format!("not checked while this node is {}", state.label()),
                "",
            );
        }
        check
    }

    fn status(&self) -> Vec<CheckLine> {
        let edges = &self.report.edges;
        let working = edges
            .iter()
            .filter(|edge| edge.state == EdgeState::Replicating);
        self.start_check("status").or_ok(format!(
            "{} of {} edges replicate, and status shows no other problem",
            working.count(),
            edges.len()
        ))
    }

    fn check_clocks(&self) -> Vec<CheckLine> {
        let own = match self.report.node.clock.verdict {
            ClockVerdict::Synchronized => "this clock is synchronized",
            ClockVerdict::Drifting | ClockVerdict::Unsynchronized => {
                "this clock reports no synchronized time source"
            }
            ClockVerdict::Unknown => "this clock's time source is unknown",
        };
        let offsets = self
            .report
            .clock
            .rows
            .iter()
            .map(|row| row.offset_us.unsigned_abs());
        self.start_check("clocks").or_ok(match offsets.max() {
            Some(most) => format!(
                "{own}; the largest offset between two nodes is {:.1} ms",
                most as f64 / 1e3
            ),
            None => format!("{own}; no other node's clock has been measured"),
        })
    }

    fn check_nodes(&self) -> Vec<CheckLine> {
        let (mut check, count) = (Check::new("nodes"), voters(self.report).count());
        let living = voters(self.report)
            .filter(|it| it.reach != Reach::Down)
            .count();
        let spare = living.saturating_sub(count / 2 + 1);
        if count < 3 {
            check.warn(
                format!("with {count} of them, one failure leaves no majority"),
                "add nodes until there are three; one may be a witness",
            );
        } else if spare == 0 {
            check.warn(
                format!("{living} of {count} voting members answer, so another failure leaves no majority"),
                "start or replace those that are down",
            );
        }
        let more = if living < count { " more" } else { "" };
        check.or_ok(format!(
            "{living} members keep a majority with {spare}{more} down"
        ))
    }

    fn check_conflicts(&self) -> Vec<CheckLine> {
        let mut check = Check::new("conflicts");
        let hot = self
            .hot_tables
            .iter()
            .filter(|hot| hot.conflicts >= CONFLICTS_MAX && !self.has_one_writer);
        for HotSpot { name, conflicts } in hot {
            let merges = self
                .suggestions
                .iter()
                .filter(|it| it.table == *name)
                .map(Suggestion::text);
            let on_home =
                "write it on the home: set writes.home_roles, or writes.mode = \"home\"".to_owned();
            let remedies: Vec<String> = merges.chain([on_home]).collect();
            check.warn(
                format!(
                    "{name} had {conflicts} conflicts in the last day, and one write loses in each"
                ),
                remedies.join("; or "),
            );
        }
        check.or_ok(format!(
            "{} in the last day",
            self.report.conflicts.day.conflicts
        ))
    }

    fn check_settings(&self) -> Vec<CheckLine> {
        let mut check = self.start_observed_check("settings");
        let mut servers = vec![(self.report.answered_by.name.as_str(), &self.server)];
        for (name, other) in &self.others {
            match other {
                Ok(server) => servers.push((name, server)),
                Err(why) => check.warn(
                    format!("the settings of {name} can't be compared: {why}"),
                    "pgaa-agent status",
                ),
            }
        }
        compare_settings(&mut check, &servers);
        check.or_ok("this server's settings suit replication, and those set in files are the same on all nodes")
    }

    fn check_slots(&self) -> Vec<CheckLine> {
        let mut check = self.start_check("slots");
        for slot in &self.server.idle_slots {
            check.warn(
                format!(
                    "nobody reads the slot {}, which retains {}",
                    slot.name,
                    format_size(slot.retained_bytes)
                ),
                format!("SELECT pg_drop_replication_slot('{}')", slot.name),
            );
        }
        let most = self
            .report
            .edges
            .iter()
            .filter_map(|edge| edge.retained_bytes)
            .max();
        check.or_ok(most.map_or_else(
            || "no slot of an edge is measured yet".to_owned(),
            |most| format!("no slot of an edge retains more than {}", format_size(most)),
        ))
    }

    fn check_disk(&self) -> Vec<CheckLine> {
        let mut check = self.start_check("disk");
        let Some(disk) = self.report.node.wal_disk else {
            return check.or_ok("not measured yet");
        };
        let state = format!(
            "{} of {} are free",
            format_size(disk.free_bytes),
            format_size(disk.total_bytes)
        );
        if check.problems.is_empty() && disk.free_bytes < disk.total_bytes / 5 {
            check.warn(
                format!("{state}: little WAL can be retained for a node that is down"),
                "enlarge the disk",
            );
        }
        check.or_ok(state)
    }

    fn check_certificates(&self) -> Vec<CheckLine> {
        let mut check = self.start_check("certificates");
        let Some(expires) = self.report.node.certificate_expires else {
            check.warn(
                "this node has no certificate yet",
                "pgaa-agent wait --for=member",
            );
            return check.problems;
        };
        let days = expires.0.saturating_sub(self.report.answered_by.at.0) / DAY_MS;
        let state = format!("this node's certificate is valid for {} days", days.max(0));
        check.or_ok(state)
    }

    fn check_backups(&self) -> Vec<CheckLine> {
        let mut check = self.start_check("backups");
        let Some(backup) = &self.report.backup else {
            check.warn(
                "there are no backups, and replication spreads a wrong DELETE to all nodes",
                "pgaa-agent config set backup.repository=..., as the manual describes",
            );
            return check.problems;
        };
        let windows = backup.windows.iter().chain(&backup.partial);
        let until = windows.clone().map(|window| window.until).max();
        let Some((from, until)) = windows.map(|window| window.from).min().zip(until) else {
            // The first window reaches other nodes only with the owner's next record.
            if let Some(why) = backup.unread.as_ref().filter(|_| backup.last.is_none()) {
                check.warn(
                    format!("the repository can't be read, so its backups are unknown: {why}"),
                    "pgaa-agent backup list",
                );
            } else if backup.last.is_none() {
                check.warn("nothing can be restored yet", "pgaa-agent backup run full");
            }
            return check
                .or_ok("\"latest\" can be restored, but no time is confirmed yet".to_owned());
        };
        let [reach_ms, age_ms] =
            [from, until].map(|it| self.report.answered_by.at.0.saturating_sub(it.0));
        let [reach, age] = [reach_ms, age_ms].map(|ms| match ms / 60_000 {
            ..2 => "minute".to_owned(),
            minutes @ 2..120 => format!("{minutes} min"),
            minutes @ 120..2880 => format!("{} h", minutes / 60),
            minutes => format!("{} days", minutes / 1440),
        });
        if u128::from(age_ms.max(0).unsigned_abs())
            > (archive_period(self.archive_timeout_s) * 2 + ARCHIVE_SLACK).as_millis()
        {
            check.warn(
                format!("the last {age} can't be restored"),
                "pgaa-agent backup status",
            );
        }
        let gaps = match backup.gaps.len() {
            0 => "without a gap".to_owned(),
            1 => "with one gap".to_owned(),
            count => format!("with {count} gaps"),
        };
        check.or_ok(format!("they cover the last {reach}, {gaps}"))
    }

    fn check_monitoring(&self) -> Vec<CheckLine> {
        let mut check = Check::new("monitoring");
        if self.scrape_age.is_none_or(|age| age > SCRAPE_AGE_MAX) {
            check.warn(
                "nobody has read this node's metrics lately",
                "let Prometheus scrape network.http, with the rules in /usr/share/pgaa/monitoring",
            );
        }
        check.or_ok("this node's metrics are being read")
    }
}
