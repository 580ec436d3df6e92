//! The agent's checks and assumptions before its first observation.

use super::cluster::ClusterState;
use super::misconfigured::Misconfigured;
use anyhow::Context;
use anyhow::bail;
use log::warn;
use pgaa_backup::restore::found;
use pgaa_base::clock::Clocks;
use pgaa_base::config::Settings;
use pgaa_base::durable;
use pgaa_base::trust::{Identity, JoinToken, TokenId, Tokens};
use pgaa_core::clock::ClockView;
use pgaa_core::cluster::lifecycle::Lifecycle;
use pgaa_core::cluster::record::Endpoints;
use pgaa_core::conflicts::report::ConflictsReport;
use pgaa_core::founding::{DataHeld, Hello};
use pgaa_core::ids::DataEpoch;
use pgaa_core::observed::{Fact, Observed};
use pgaa_core::plan::memory::Memory;
use pgaa_core::plan::{Inputs, Plan};
use pgaa_core::reconcile::report::{StatusInputs, build_report};
use pgaa_core::rows::RowsView;
use pgaa_core::status::{AnsweredBy, HomeReport, StatusReport};
use pgaa_core::time::Now;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::path::PathBuf;
use uuid::Uuid;

/// Fails while `cluster restore` is unfinished.
pub(super) fn ensure_no_pending_restore(state_dir: &Path) -> anyhow::Result<()> {
    match found::unfinished_command(state_dir)? {
        Some(text) => Err(Misconfigured(anyhow::anyhow!(text)).into()),
        None => Ok(()),
    }
}

/// Fails if `node.role` has changed since this node became a member.
pub(super) fn ensure_same_role(settings: &Settings, cluster: &ClusterState) -> anyhow::Result<()> {
    let epoch = cluster
        .with_roster(|roster| roster.epoch(cluster.me))
        .flatten();
    if epoch.is_none_or(|epoch| epoch.is_witness() == settings.policy.is_witness) {
        return Ok(());
    }
    let text = "node.role can't change: set it back. For another role, pgaa-agent node leave, and join with an empty state directory";
    Err(Misconfigured(anyhow::anyhow!(text)).into())
}

/// The configured join token. A member starts without one.
pub(super) fn join_token(
    settings: &Settings,
    tokens: &Tokens,
    member: bool,
    clocks: Clocks,
) -> anyhow::Result<Option<(JoinToken, (TokenId, PathBuf))>> {
    let adopted = configured_token(settings).and_then(|(token, path)| {
        tokens.adopt(&token, clocks.wall())?;
        let id = token.id.clone();
        Ok((token, (id, path)))
    });
    match adopted {
        Ok(token) => Ok(Some(token)),
        Err(error) if member => {
            warn!("{error:#}; this node is a member already and continues without a join token");
            Ok(None)
        }
        Err(error) => Err(Misconfigured(error.context("the join token can't be used")).into()),
    }
}

/// The join token from the first of the configured files that exists, and that file.
fn configured_token(settings: &Settings) -> anyhow::Result<(JoinToken, PathBuf)> {
    let restored =
        found::RestoreRecord::read(&settings.paths.state_dir)?.and_then(|it| it.token_file);
    let preferred = restored.filter(|path| settings.token_files.contains(path));
    for path in preferred.iter().chain(&settings.token_files) {
        if let Some(bytes) = durable::read(path)? {
            let text = zeroize::Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned());
            let token = JoinToken::parse(text.trim())
                .with_context(|| format!("{} holds no valid join token", path.display()))?;
            return Ok((token, path.clone()));
        }
    }
    let places: Vec<String> = settings
        .token_files
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    bail!(
        "there is no join token in {}: put one there (`pgaa-agent token create` on a member \
         prints one), then: systemctl restart pgaa-agent",
        places.join(" or ")
    )
}

/// This node's hello before PostgreSQL is observed.
pub(super) fn first_hello(settings: &Settings, identity: &Identity) -> Hello {
    let address = settings
        .network
        .advertise
        .unwrap_or(settings.network.listen);
    let network = &settings.network;
    Hello {
        node: identity.node(),
        name: settings.node.name.clone(),
        cluster_name: settings.policy.cluster_name.clone(),
        endpoints: Endpoints {
            grpc: SocketAddr::new(address, network.grpc_port),
            gossip: SocketAddr::new(address, network.gossip_port),
            postgres: SocketAddr::new(address, settings.postgres.port),
        },
        generation: identity.generation(),
        epoch: DataEpoch(Uuid::nil()),
        system_identifier: 0,
        expect: settings.policy.expect,
        data: DataHeld::Unknown,
        cluster: None,
        enrols: false,
        promised: None,
        known: Vec::new(),
    }
}

/// The report before the first observation.
pub(super) fn first_report(
    settings: &Settings,
    identity: &Identity,
    lifecycle: &Lifecycle,
    now: Now,
) -> StatusReport {
    let observed = Observed {
        postgres: Fact::Unknown("it has not been checked yet".to_owned()),
        peers: BTreeMap::new(),
        links: BTreeMap::new(),
        probed: Default::default(),
        wal_disk: Fact::Unknown("it has not been checked yet".to_owned()),
        exports: Vec::new(),
        clock: ClockView::default(),
        stuck: BTreeMap::new(),
        settled: None,
    };
    let inputs = Inputs {
        now: now.mono,
        me: identity.node(),
        policy: &settings.policy,
        lifecycle,
        roster: None,
        observed: &observed,
        memory: &Memory::default(),
        catalogs: &BTreeMap::new(),
        dsns: &BTreeMap::new(),
    };
    let around = StatusInputs {
        has_server_timed_out: false,
        answered_by: AnsweredBy {
            node: identity.node(),
            name: settings.node.name.to_string(),
            at: now.wall,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: std::process::id(),
        },
        generation: identity.generation(),
        since: now.wall,
        ages_ms: BTreeMap::new(),
        certificate_expires: None,
        founding: None,
        founding_waiting: Vec::new(),
        findings: Vec::new(),
        rows: RowsView::default(),
        progress: None,
        proofs: None,
        backup: None,
        conflicts: ConflictsReport::default(),
        withheld: None,
        oldest_transaction_ms: None,
        flush_us: None,
        commit_us: None,
        home: HomeReport::default(),
        durability: None,
        flow: pgaa_core::replication::flow::FlowReport::default(),
        locks: None,
    };
    build_report(&inputs, &Plan::default(), around)
}
