//! The whole status on a page.

use super::{
    Page, Tint, backup, conflicts, consumers, members, proof, topology, unreplicated, words,
};
use pgaa_core::cluster::record::EdgeState;
use pgaa_core::finding::{Finding, FindingCode, Health};
use pgaa_core::status::causes::{self, Cause};
use pgaa_core::status::{EnforcedFor, LocalReport, Progress, StatusReport};
use pgaa_core::text::count_noun;

/// With more nodes than this the matrix would crowd out everything else; `topology` has it.
const MATRIX_NODES_MAX: usize = 7;

/// With more tables than this only the number is shown.
const TABLES_SHOWN_MAX: usize = 10;

/// Writes the report.
pub fn write_report(page: &mut Page, report: &StatusReport) {
    write_header(page, report);
    write_local_node(page, report);
    write_causes(page, &causes::of_report(report));
    write_founding(page, report);
    write_waiting(page, report);
    if !report.members.is_empty() {
        let own = "each row as its node last reported it; AGE is how old the report is";
        page.heading("NODES", own);
        members::write_summary(page, report);
    }
    write_edges(page, report);
    if let Some(backups) = &report.backup {
        backup::write_status(page, backups, report);
    }
    if let Some(proofs) = &report.proofs {
        page.heading("PROOF", "of this node's backups");
        proof::write_history(page, proofs);
    }
    write_tables(page, report);
    unreplicated::write_local(page, &report.tables.unreplicated);
    conflicts::write_brief(page, &report.conflicts);
    consumers::write_list(page, &report.consumers);
    write_differences(page, report);
}

fn health_label(health: Health) -> (&'static str, Tint) {
    match health {
        Health::Ok => ("ok", Tint::Good),
        Health::Degraded => ("degraded", Tint::Odd),
        Health::Critical => ("CRITICAL", Tint::Bad),
    }
}

fn write_header(page: &mut Page, report: &StatusReport) {
    let (word, tint) = health_label(report.health);
    let health = page.tinted(tint, word);
    let line = match &report.cluster {
        Some(cluster) => format!(
            "{}: {health}, {} of {} nodes ready{}, database {}",
            page.tinted(Tint::Strong, &page.sanitize(&cluster.name)),
            cluster.ready,
            cluster.members,
            page.sanitize(&unreachable_note(report)),
            page.sanitize(&cluster.database),
        ),
        None => format!("{}: {health}", page.tinted(Tint::Strong, "no cluster yet")),
    };
    page.line(&line);
    let answered = &report.answered_by;
    let text = format!(
        "answered by {}, {} (pgaa-agent {}, pid {})",
        answered.name,
        words::format_time(answered.at, &page.zone),
        answered.version,
        answered.pid
    );
    let text = page.tinted(Tint::Faint, &page.sanitize(&text));
    page.line(&text);
}

/// " (no answer from node-3)"; the table of nodes names them all.
fn unreachable_note(report: &StatusReport) -> String {
    const NAMED_MAX: usize = 3;
    let names: Vec<&str> = report.unreachable().collect();
    match names.len() {
        0 => String::new(),
        count if count > NAMED_MAX => format!(" (no answer from {count})"),
        _ => format!(" (no answer from {})", names.join(", ")),
    }
}

fn write_local_node(page: &mut Page, report: &StatusReport) {
    page.gap();
    let node = &report.node;
    let phase = node
        .phase
        .map(|phase| format!(" ({})", phase.label()))
        .unwrap_or_default();
    let reason = if node.reason.is_empty() { "" } else { ": " };
    let state = format!("{}{phase}", node.state.label());
    let since = words::age_of(node.since, report.answered_by.at);
    let since = if since == "now" {
        "since just now".to_owned()
    } else {
        format!("for {since}")
    };
    let text = format!(
        "is {} {since}{reason}{}",
        page.tinted(members::tint_of(node.state), &state),
        page.sanitize(&node.reason)
    );
    // The label is bold; what follows holds colour already, so it isn't cleaned once more.
    let name = page.sanitize(&report.answered_by.name);
    let name = page.tinted(Tint::Strong, &name);
    page.line(&format!("{name} {text}"));
    if let Some(progress) = &node.progress {
        page.paragraph("  ", Tint::Plain, &progress_text(progress));
        for part in parts_shown(progress) {
            page.paragraph("    ", Tint::Faint, &part);
        }
    }
    page.paragraph("  ", Tint::Plain, &describe_availability(report, node));
    if let Some(text) = describe_home_and_copies(report) {
        page.paragraph("  ", Tint::Plain, &text);
    }
    if let Some(text) = describe_site_loss(report) {
        page.paragraph("  ", Tint::Plain, &text);
    }
    for (tint, text) in describe_site_homes(report) {
        page.paragraph("  ", tint, &text);
    }
    if let Some(withheld) = &node.withheld {
        let text =
            format!("readiness is withheld, so that load balancers avoid this node: {withheld}");
        page.paragraph("  ", Tint::Odd, &text);
    }
    if let Some(error) = &node.postgres_error
        && !node.reason.contains(error.as_str())
    {
        page.paragraph(
            "  ",
            Tint::Plain,
            &format!("PostgreSQL doesn't answer: {error}"),
        );
    }
    for action in &report.doing {
        page.paragraph("  doing: ", Tint::Faint, action);
    }
}

fn progress_text(progress: &Progress) -> String {
    let left = progress.seconds_left();
    let left = left.map(|s| {
        format!(
            ", {} left",
            words::format_age(s.saturating_mul(1000).max(1000))
        )
    });
    format!(
        "{} {}: {} of {}, {}/s{}",
        progress_bar(progress.percent()),
        progress.what,
        words::format_bytes(progress.bytes_done),
        words::format_bytes(progress.bytes_total),
        words::format_bytes(progress.bytes_per_s),
        left.unwrap_or_default()
    )
}

/// "[#####...............]  25 %", without anything a log or a screen reader can't show.
fn progress_bar(percent: u64) -> String {
    const WIDTH: usize = 20;
    let percent = usize::try_from(percent.min(100)).unwrap_or(100);
    let filled = percent * WIDTH / 100;
    format!(
        "[{}{}] {percent:>3} %",
        "#".repeat(filled),
        ".".repeat(WIDTH - filled)
    )
}

/// The parts under way and those to come that matter most, then how many are left out.
fn parts_shown(progress: &Progress) -> Vec<String> {
    const SHOWN_MAX: usize = 5;
    let open: Vec<_> = progress.parts.iter().filter(|part| !part.done).collect();
    let mut lines: Vec<String> = open
        .iter()
        .take(SHOWN_MAX)
        .map(|part| {
            let (done, total) = (
                words::format_bytes(part.bytes_done),
                words::format_bytes(part.bytes_total),
            );
            format!("{}: {done} of {total}", part.name)
        })
        .collect();
    let done = progress.parts.len() - open.len();
    let rest = open.len().saturating_sub(SHOWN_MAX);
    if !progress.parts.is_empty() {
        let rest = match rest {
            0 => String::new(),
            rest => format!(", {rest} more to come"),
        };
        lines.push(format!("{done} of {} done{rest}", progress.parts.len()));
    }
    lines
}

fn describe_availability(report: &StatusReport, node: &LocalReport) -> String {
    let refuses_logins = |it: &Finding| {
        matches!(
            it.code.known(),
            Some(FindingCode::LoginsRejected | FindingCode::ConnectionsRefused)
        )
    };
    let gate = match node.gate_open {
        true if report.findings.iter().any(refuses_logins) => "applications can't log in here",
        true if report.home.is_reader(report.answered_by.node) => "applications can only read here",
        true if report
            .durability
            .as_ref()
            .is_some_and(|it| it.blocks_commits()) =>
        {
            "applications can read here, and their commits wait"
        }
        true => "applications can write here",
        false if report.is_witness() => "applications connect to the other nodes",
        false => "applications can't write here yet",
    };
    let ordinal = node
        .ordinal
        .map(|o| format!("; ordinal {o}"))
        .unwrap_or_default();
    let clock = format!("; clock {}", words::verdict_label(node.clock.verdict));
    let expires = node.certificate_expires.map(|expires| {
        let left = words::age_of(report.answered_by.at, expires);
        format!("; certificate valid for {left}")
    });
    format!("{gate}{ordinal}{clock}{}", expires.unwrap_or_default())
}

/// The home, and how many nodes have a commit before it returns.
fn describe_home_and_copies(report: &StatusReport) -> Option<String> {
    let name = |home| report.members.iter().find(|member| member.node == home);
    let home = report.home.mesh.and_then(name);
    let writer = home
        .filter(|_| report.home.enforced_for == EnforcedFor::AllRoles)
        .map(|it| format!("{} is the one writer", it.name));
    let home = match (home.map(|it| &it.name), report.home.enforced_for) {
        (None, EnforcedFor::Nobody) => None,
        (None, EnforcedFor::SomeRoles) => {
            Some("there is no home, so the roles of writes.home_roles can't write".to_owned())
        }
        (None, EnforcedFor::AllRoles) => {
            Some("there is no home, so no node takes writes".to_owned())
        }
        (Some(name), EnforcedFor::Nobody | EnforcedFor::AllRoles) => {
            Some(format!("the home of the mesh is {name}"))
        }
        (Some(name), EnforcedFor::SomeRoles) => Some(format!(
            "the home of the mesh is {name}, and the roles of writes.home_roles write only there"
        )),
    };
    let copies = report
        .durability
        .as_ref()
        .map(|durability| match durability.copies {
            _ if durability.blocks_commits() => "commits wait for more nodes".to_owned(),
            1 => "commits return when this node has them".to_owned(),
            copies => format!("commits return when {copies} nodes have them"),
        });
    let sites = report.home.sites.keys();
    let advisory = sites.filter(|it| !report.home.site_roles.contains_key(*it));
    let stand_ins = advisory.filter_map(|site| {
        let stand_in = report.home.stand_in(site, &report.members)?;
        Some(format!("{} stands in for the site {site}", stand_in.name))
    });
    let texts = home
        .into_iter()
        .chain(stand_ins)
        .chain(copies)
        .chain(writer);
    let texts: Vec<String> = texts.collect();
    (!texts.is_empty()).then(|| texts.join("; "))
}

/// Which of this node's commits would be lost with its site. `None` unless another site has a server.
fn describe_site_loss(report: &StatusReport) -> Option<String> {
    let own = report
        .members
        .iter()
        .find(|it| it.local && !it.site.is_empty())?;
    let others = report.members.iter().filter(|it| it.site != own.site);
    let others: Vec<_> = others.map(|it| it.node).collect();
    others.first()?;
    let edges = report.edges.iter().filter(|it| {
        it.provider == own.node
            && others.contains(&it.subscriber)
            && it.state == EdgeState::Replicating
    });
    let is_copied = report.durability.as_ref().is_some_and(|it| it.spans_sites);
    let lost = match edges.filter_map(|it| it.lag_ms).min() {
        _ if is_copied => "no commit that has returned".to_owned(),
        Some(lag_ms) => format!(
            "this node's commits of the last {}",
            words::format_lag(lag_ms)
        ),
        None => "this node's commits since another site has last received any".to_owned(),
    };
    Some(format!(
        "the loss of the site {} would cost {lost}",
        own.site
    ))
}

/// A line for each site that has roles.
fn describe_site_homes(report: &StatusReport) -> impl Iterator<Item = (Tint, String)> {
    const NAMED_MAX: usize = 3;
    report.home.site_roles.iter().map(|(site, it)| {
        let mut roles = it.roles[..it.roles.len().min(NAMED_MAX)].join(", ");
        if it.roles.len() > NAMED_MAX {
            roles += &format!(" and {} more", it.roles.len() - NAMED_MAX);
        }
        let home = report.home.of_site(site);
        let (tint, place) = match report.members.iter().find(|it| Some(it.node) == home) {
            Some(home) if home.site == *site => (
                Tint::Plain,
                format!("the home of the site {site} is {}", home.name),
            ),
            Some(home) => (
                Tint::Odd,
                format!("{} stands in for the site {site}", home.name),
            ),
            None => (
                Tint::Odd,
                format!("this node knows of no home of the site {site}"),
            ),
        };
        (
            tint,
            format!("{place}; roles: {roles}; failover: {}", it.failover),
        )
    })
}

fn write_founding(page: &mut Page, report: &StatusReport) {
    let Some(founding) = &report.founding else {
        return;
    };
    let since = words::age_of(founding.since, report.answered_by.at);
    let since = if since == "now" {
        "just started".to_owned()
    } else {
        format!("tried for {since}")
    };
    let remark = format!(
        "{} of {} nodes are there; {since}",
        founding.present.len(),
        founding.expect
    );
    page.heading("FOUNDING", &remark);
    page.paragraph("  present   ", Tint::Good, &founding.present.join(", "));
    if !founding.missing.is_empty() {
        page.paragraph("  missing   ", Tint::Bad, &founding.missing.join(", "));
    }
    if let Some(candidate) = founding.promised_to {
        page.paragraph("  voted for ", Tint::Plain, &candidate.to_string());
    }
}

fn write_waiting(page: &mut Page, report: &StatusReport) {
    if report.waiting_on.is_empty() {
        return;
    }
    page.heading("WAITING ON", "");
    for waiting in &report.waiting_on {
        let label = format!("  {:<9} ", page.sanitize(&waiting.kind));
        page.paragraph(&label, Tint::Odd, &waiting.text);
    }
}

fn write_edges(page: &mut Page, report: &StatusReport) {
    if report.edges.is_empty() {
        return;
    }
    page.heading("EDGES", &topology::edge_summary(report));
    if report.members.len() <= MATRIX_NODES_MAX {
        write_legend(page);
        topology::write_matrix(page, report);
    } else {
        page.paragraph("  ", Tint::Plain, "the matrix: pgaa-agent topology");
    }
}

/// Writes the matrix's legend.
pub fn write_legend(page: &mut Page) {
    let text = "time from a commit on the node above to its arrival at the node on the left";
    let text = page.tinted(Tint::Faint, text);
    page.line(&text);
}

fn write_tables(page: &mut Page, report: &StatusReport) {
    let tables = &report.tables;
    if tables.replicated.is_empty() && tables.waiting.is_empty() {
        return;
    }
    let remark = format!(
        "{} replicated, {} waiting",
        tables.replicated.len(),
        tables.waiting.len()
    );
    page.heading("TABLES", &remark);
    write_row_check(page, report);
    for waiting in tables.waiting.iter().take(TABLES_SHOWN_MAX) {
        page.paragraph(
            &format!("  {}  ", page.sanitize(&waiting.table)),
            Tint::Odd,
            &waiting.reason,
        );
    }
    let more = tables.waiting.len().saturating_sub(TABLES_SHOWN_MAX);
    if more > 0 {
        page.paragraph(
            "  ",
            Tint::Plain,
            &format!("and {more} more: pgaa-agent status -o json"),
        );
    }
}

/// Writes the row check's activity, if any.
fn write_row_check(page: &mut Page, report: &StatusReport) {
    let rows = &report.rows;
    let comparing = report.members.iter().find(|member| member.compares_lost);
    if let Some(member) = comparing {
        let text = format!(
            "what a removed node wrote last may be on one node only, until {} has compared all tables; \
             stop no other node before: pgaa-agent wait --for=converged",
            member.name
        );
        page.paragraph("  ", Tint::Odd, &text);
    }
    if rows.waiting > 0 {
        let text = format!(
            "{} being compared with the other nodes",
            count_noun(rows.waiting, "row or table is", "rows or tables are")
        );
        page.paragraph("  ", Tint::Plain, &text);
    }
    if rows.repaired > 0 {
        let text = format!(
            "{} repaired since the agent started: select * from pgaa.repairs",
            count_noun(
                rows.repaired,
                "row was not the same on all nodes and was",
                "rows were not the same on all nodes and were"
            )
        );
        page.paragraph("  ", Tint::Plain, &text);
    }
}

fn write_differences(page: &mut Page, report: &StatusReport) {
    let mut texts =
        topology::describe_differing(report, |edge| !topology::is_explained(report, edge));
    for drift in &report.node.drifts {
        let restart = if drift.needs_restart {
            ", after a restart"
        } else {
            ""
        };
        texts.push(format!(
            "{} is {} ({}), should be {}{restart}",
            drift.name, drift.value, drift.source, drift.needed
        ));
    }
    if let Some(held) = topology::retained_summary(report) {
        texts.push(format!("WAL is retained: {held}"));
    }
    if texts.is_empty() {
        return;
    }
    page.heading("IS AND SHOULD BE", "");
    for text in texts {
        page.paragraph("  ", Tint::Plain, &text);
    }
}

/// Writes findings, the worst first, each with the command that helps.
pub fn write_findings(page: &mut Page, findings: &[&Finding]) {
    let alone = |finding| Cause {
        finding,
        consequences: Vec::new(),
    };
    let mut causes: Vec<Cause<'_>> = findings.iter().copied().map(alone).collect();
    causes.sort_by_key(|cause| std::cmp::Reverse(cause.severity()));
    write_causes(page, &causes);
}

fn write_causes(page: &mut Page, causes: &[Cause<'_>]) {
    if causes.is_empty() {
        return;
    }
    page.heading("WARNINGS", "");
    for cause in causes {
        let (word, tint) = match cause.severity() {
            Health::Ok => ("notice", Tint::Faint),
            Health::Degraded => ("warning", Tint::Odd),
            Health::Critical => ("CRITICAL", Tint::Bad),
        };
        let finding = cause.finding;
        let text = format!("{} ({})", finding.text, finding.code);
        page.paragraph(&format!("  {word:<9} "), tint, &text);
        page.paragraph("         -> ", Tint::Plain, &finding.command);
        if !cause.consequences.is_empty() {
            let text = format!("consequences: {}", list_consequences(cause));
            page.paragraph("            ", Tint::Faint, &text);
        }
    }
}

/// Lists the consequences' codes, each once: "not_ready, edge_down, edge_down on db2".
fn list_consequences(cause: &Cause<'_>) -> String {
    let mut names: Vec<String> = Vec::new();
    for finding in &cause.consequences {
        let name = match &finding.subject.origin {
            Some(origin) => format!("{} on {}", origin.code, origin.members.join(" and ")),
            None => finding.code.to_string(),
        };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names.join(", ")
}
