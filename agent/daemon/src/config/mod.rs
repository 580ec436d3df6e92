//! Applies the mesh's settings and this node's files, and restarts the server for them.

mod apply;
mod balancer;
mod change;
mod connection;
mod feed;
mod module;
pub mod next_start;
pub mod restart;
mod trial;
pub mod user_data;

pub use feed::answer_balancers;

use super::failover::lease;
use super::local::server_conf::run_blocking;
use super::state::agent::AgentState;
use super::state::context::ConfigContext;
use anyhow::Context;
use futures_util::future::join_all;
use log::{debug, warn};
use pgaa_base::config::mesh;
use pgaa_core::cluster::mesh_config::AppliedConfig;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::finding::{Finding, FindingCode, Health, Subject};
use pgaa_core::ids::NodeId;
use pgaa_network::control::{ActOutcome, ConfigAct, MemberConfig};
use pgaa_network::peer::{ConfigRequest, PeerError, Refusal};
use pgaa_postgres::instance::held;
use pgaa_postgres::instance::provision::needed_now;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const PERIOD: Duration = Duration::from_secs(1);

/// The code with which a member refuses for a reason that the operator has to correct.
const REFUSED: &str = "refused";

/// Runs until the agent stops.
pub async fn run(node: Arc<ConfigContext>, hangup: Arc<Notify>) {
    let (mut follower, mut watcher) =
        (apply::Follower::default(), restart::StartWatcher::default());
    loop {
        follower.run_once(&node).await;
        if !node.settings.policy.is_witness {
            let watched = watcher.run_once(&node).await;
            for error in [watched, module::keep_required(&node).await]
                .into_iter()
                .filter_map(Result::err)
            {
                debug!("the server's configuration can't be recorded yet: {error:#}");
            }
        }
        tokio::select! {
            () = node.clocks.pulse(PERIOD) => {}
            () = node.config.woken.notified() => {}
            () = hangup.notified() => if let Err(error) = apply::reload_files(&node).await {
                warn!("the configuration stays as it was: {error:#}");
            }
        }
    }
}

/// Does what an operator asks for.
pub async fn perform_act(node: &Arc<ConfigContext>, act: ConfigAct) -> anyhow::Result<ActOutcome> {
    match act {
        ConfigAct::Document => {
            let document = node
                .cluster
                .with_roster(|roster| mesh::editable_document(&roster.config));
            Ok(ActOutcome::done(document.context(change::NO_CLUSTER)?))
        }
        ConfigAct::Change { edits, dry_run } => change::apply_change(node, &edits, dry_run).await,
        ConfigAct::States => {
            let answers = request_all(node, &ConfigRequest::State).await.into_iter();
            let states: Vec<MemberConfig> = answers.map(|(state, _)| state).collect();
            Ok(ActOutcome::done("").with_json(serde_json::to_value(states)?))
        }
        ConfigAct::Reload => {
            let restarts = apply::reload_files(node).await?;
            Ok(ActOutcome::done("the configuration is in force").with_json(restarts.into()))
        }
        ConfigAct::Restart(member) => {
            match call_member(node, member, &ConfigRequest::Restart).await {
                Ok(_) => Ok(ActOutcome::done("")),
                Err(refusal) => Ok(ActOutcome::refused(refusal.message)),
            }
        }
        ConfigAct::ForceRestart => restart::on_request(node, true).await.map(ActOutcome::done),
        ConfigAct::AllowWithoutModule => module::allow_without_module(node)
            .await
            .map(ActOutcome::done),
        ConfigAct::Connection => connection::describe_connection(&node.for_cluster),
        ConfigAct::Balancer { file, site } => balancer::describe_balancer(node, file, site).await,
        ConfigAct::ScrapeJob => balancer::describe_scrape_job(node, &[]),
        ConfigAct::ScrapeJobThrough(hosts) => balancer::describe_scrape_job(node, &hosts),
        ConfigAct::UserDataToken => user_data::reveal_token(node),
    }
}

/// Answers a member, or this node itself.
pub async fn answer_request(
    node: &Arc<ConfigContext>,
    request: ConfigRequest,
) -> Result<AppliedConfig, Refusal> {
    let refused = |error: anyhow::Error| Refusal::new(REFUSED, &format!("{error:#}"));
    match request {
        ConfigRequest::State => {
            // The caller may be waiting for a new version.
            node.config.woken.notify_one();
            return Ok(read_applied_state(node).await);
        }
        ConfigRequest::Check(config) => trial::try_version(node, &config).await?,
        ConfigRequest::Restart => drop(restart::on_request(node, false).await.map_err(refused)?),
    }
    Ok(AppliedConfig::default())
}

async fn call_member(
    node: &Arc<ConfigContext>,
    member: NodeId,
    question: &ConfigRequest,
) -> Result<AppliedConfig, Refusal> {
    if member == node.id() {
        return answer_request(node, question.clone()).await;
    }
    let silent = |why: &str| Refusal::new("silent", why);
    let is_down = node.cluster.reach(node.clocks.mono()).get(&member) == Some(&Reach::Down);
    let address = node
        .cluster
        .with_roster(|roster| Some(roster.record(member)?.endpoints.grpc));
    let address = address
        .flatten()
        .filter(|_| !is_down)
        .ok_or_else(|| silent("it doesn't answer"))?;
    match node.peers.configure(member, address, question).await {
        Ok(applied) => Ok(applied),
        Err(PeerError::Refused { refusal, .. }) => Err(refusal),
        Err(error) => Err(silent(&error.to_string())),
    }
}

/// The answers of all members and witnesses by name, each with whether it is a refusal.
async fn request_all(
    node: &Arc<ConfigContext>,
    question: &ConfigRequest,
) -> Vec<(MemberConfig, bool)> {
    let everyone = node.cluster.with_roster(|it| {
        it.everyone()
            .into_iter()
            .map(|id| (it.name_of(id), id))
            .collect()
    });
    let mut everyone: Vec<(String, NodeId)> =
        everyone.unwrap_or_else(|| vec![(node.settings.node.name.to_string(), node.id())]);
    everyone.sort();
    let reach = node.cluster.reach(node.clocks.mono());
    let one = async |(name, member): (String, NodeId)| {
        let answer = call_member(node, member, question).await;
        let is_refused = answer.as_ref().is_err_and(|it| it.code == REFUSED);
        let is_up = reach.get(&member) != Some(&Reach::Down);
        (
            MemberConfig {
                node: member,
                name,
                is_up,
                applied: answer.map_err(|it| it.message),
            },
            is_refused,
        )
    };
    let mut asked = Vec::new();
    for member in everyone {
        asked.push(one(member));
    }
    join_all(asked).await
}

/// Read from the server and its files now, not from the last observation.
async fn read_applied_state(node: &ConfigContext) -> AppliedConfig {
    let version = node.config.applied.lock().unwrap_or(0);
    let refused = node.config.refused.lock().clone();
    let mut state = AppliedConfig {
        version: refused.as_ref().map_or(version, |it| it.version),
        problems: refused.map(|it| it.text).into_iter().collect(),
        writes_pending: lease::pending_reason(&node.for_failover),
        ..AppliedConfig::default()
    };
    if node.settings.policy.is_witness {
        return state;
    }
    let read = run_blocking(node, |settings| {
        anyhow::Ok((needed_now(settings)?, held::failed_start(settings)?))
    });
    let (needed, failed) = match read.await {
        Ok(read) => read,
        Err(error) => {
            return AppliedConfig {
                audit_error: Some(format!("{error:#}")),
                ..state
            };
        }
    };
    match node.postgres.instance.audit(&needed).await {
        Ok(audit) => state.restart_pending = audit.restart_pending,
        Err(error) => state.audit_error = Some(error.to_string()),
    }
    state.has_failed_start = failed.is_some();
    state
        .restart_pending
        .extend(failed.unwrap_or_default().instead.into_keys());
    let ineffective = next_start::parameter_findings(&node.config.loaded()).unwrap_or_default();
    state.problems.extend(
        ineffective
            .iter()
            .map(|it| format!("{}: {}", it.text, it.command)),
    );
    state
}

/// Settings that have no effect on this node.
pub fn config_findings(node: &AgentState) -> Vec<Finding> {
    let refused = node.config.refused.lock().clone().map(|refused| Finding {
        severity: Health::Degraded,
        code: FindingCode::ConfigRefused.into(),
        text: format!("this node keeps its earlier settings: {}", refused.text),
        command: "correct that with pgaa-agent config set; or on this machine, and then systemctl reload pgaa-agent".to_owned(),
        subject: Subject::default(),
    });
    refused
        .into_iter()
        .chain(node.config.findings.lock().clone())
        .collect()
}
