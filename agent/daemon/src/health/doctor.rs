//! Collects the facts for `doctor`. `pgaa_core::doctor` judges them.

use crate::conflicts;
use crate::container::remedies;
use crate::local::providers;
use crate::state::context::HealthContext;
use anyhow::Context;
use futures_util::future::join_all;
use pgaa_base::config::WriteMode;
use pgaa_core::conflicts::report::ConflictQuery;
use pgaa_core::doctor::{self, MeshFacts, ServerFacts};
use pgaa_core::status::MemberReport;
use pgaa_core::time::Wall;
use pgaa_network::control::ActOutcome;
use pgaa_postgres::instance::sizing;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long another member's server may take.
const ANSWER_MAX: Duration = Duration::from_secs(5);

const DAY_MS: i64 = 86_400_000;

/// The checklist of this node, as JSON.
pub async fn run_checkup(node: &HealthContext) -> anyhow::Result<ActOutcome> {
    let report = Arc::clone(&node.status());
    let durability = node.settings.policy.durability;
    if node.settings.policy.is_witness {
        return Ok(
            ActOutcome::done("").with_json(serde_json::to_value(doctor::of_witness(
                &report,
                &durability,
            ))?),
        );
    }
    let (database, server) = node
        .postgres
        .checkup
        .checkup()
        .await
        .context("this node's server can't be checked")?;
    let others = report.members.iter().filter(|member| !member.local);
    let others = others.map(async |member| {
        (
            member.name.clone(),
            server_of(node, member)
                .await
                .map_err(|error| format!("{error:#}")),
        )
    });
    let others: Vec<_> = others.collect();
    let last_day = ConflictQuery {
        since: Wall(node.clocks.wall().0 - DAY_MS),
        ..ConflictQuery::default()
    };
    let (hot_tables, suggestions) = match report.conflicts.day.conflicts {
        0 => (Vec::new(), Vec::new()),
        _ => conflicts::build_report(&node.for_conflicts, last_day)
            .await
            .map(|it| (it.tables, it.suggestions))?,
    };
    let scraped = *node.health.scraped.lock();
    let mut checkup = doctor::of_mesh(&MeshFacts {
        others: join_all(others).await,
        report: &report,
        database,
        server,
        memory_bytes: sizing::server_memory(&node.settings),
        machine: sizing::machine_resources(&node.settings.postgres.data_dir)?,
        hot_tables,
        suggestions,
        has_one_writer: node.settings.writes.mode == WriteMode::Home,
        homes: node
            .for_failover
            .postgres
            .home
            .check_roles(
                &node.settings.writes,
                &tables_with_lock_requests(node, &report.members).await,
            )
            .await?,
        durability,
        archive_timeout_s: node.settings.backup.archive_timeout_s,
        scrape_age: scraped.map(|at| node.clocks.mono().since(at)),
    });
    if node.settings.paths.is_container() {
        for line in &mut checkup.checks {
            line.command = remedies::translate_for_container(&line.command);
        }
    }
    Ok(ActOutcome::done("").with_json(serde_json::to_value(checkup)?))
}

/// For each server, the tables in which it has requested locks. Skips servers that don't answer: another check reports them.
async fn tables_with_lock_requests(node: &HealthContext, members: &[MemberReport]) -> Vec<String> {
    let asked = members
        .iter()
        .filter(|_| node.settings.writes.has_site_lease());
    let tables = asked.map(async |member| {
        let server = if member.local {
            providers::own_server(node)
        } else {
            providers::member_server(node, member.node)
        };
        timeout(ANSWER_MAX, server.ok()?.tables_with_lock_requests())
            .await
            .ok()?
            .ok()
    });
    join_all(tables).await.into_iter().flatten().collect()
}

async fn server_of(node: &HealthContext, member: &MemberReport) -> anyhow::Result<ServerFacts> {
    let server = providers::member_server(node, member.node)?;
    timeout(ANSWER_MAX, server.checkup())
        .await
        .context("its server doesn't answer")?
}
