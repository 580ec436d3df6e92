//! Drives the founding machine: dials seeds, carries questions and answers, and turns a standing
//! into membership (CA and certificate, or enrolment).
//!
//! Must not decide who founds: `pgaa_core::founding` does.

use super::stranded::NO_SERVER;
use crate::state::agent::AgentState;
use crate::state::context::ClusterContext;
use crate::state::formation::{NO_VACANCY, RestoreProgress};
use anyhow::{Context, bail};
use log::{info, warn};
use pgaa_backup::restore::found::RestoreRecord;
use pgaa_base::events::EventKind;
use pgaa_base::trust::Authority;
use pgaa_base::trust::keyring::Keyring;
use pgaa_base::trust::tokens::{Expected, OUTLIVES_FOUNDING};
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::roster::{Decree, Roster};
use pgaa_core::founding::{self, DataHeld, FoundingStage, Hello};
use pgaa_core::ids::{ClusterId, NodeId};
use pgaa_network::discovery::{Resolver, own_address};
use pgaa_network::peer::{Enrolled, PairingAnswer, PairingError, PairingQuestion};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use uuid::Uuid;

/// The interval between two ticks that nothing wakes.
const TICK: Duration = Duration::from_millis(100);

/// The interval between a member's ticks. It still announces the cluster to the seeds, whose machines may have been
/// reinstalled.
const TICK_OF_A_MEMBER: Duration = Duration::from_secs(5);

/// The interval at which changeable seeds are resolved.
const RESOLVE_PERIOD: Duration = Duration::from_secs(5);

/// The same interval for a member.
const RESOLVE_PERIOD_OF_A_MEMBER: Duration = Duration::from_secs(60);

/// The interval between two attempts to enrol.
const ENROL_PAUSE: Duration = Duration::from_millis(100);

/// The interval between two attempts to enrol while the mesh has no vacancy.
const VACANCY_PAUSE: Duration = Duration::from_secs(2);

type Reply = (
    founding::FoundingQuestion,
    Result<(NodeId, PairingAnswer), PairingError>,
);

/// Runs until the task is dropped.
pub async fn run(node: Arc<ClusterContext>) {
    let network = &node.settings.network;
    let mut resolver = Resolver::new(node.settings.seeds.clone(), network.grpc_port);
    let mut pending: JoinSet<Reply> = JoinSet::new();
    let mut resolved_at = None;
    let (mut pause, mut resolve_period) = (TICK, RESOLVE_PERIOD);
    loop {
        let now = node.clocks.mono();
        if resolved_at.is_none_or(|at| now.since(at) >= resolve_period) {
            resolve_seeds(&node, &mut resolver).await;
            resolved_at = Some(now);
        }
        let ticked = run_once(&node, &mut pending).await;
        note_problem(&node, ticked.as_ref().err());
        match ticked {
            Ok(true) => {
                super::clones::refuse_foreign_volume(&node);
                // Containers that are recreated together all get new addresses.
                let is_isolated = node.cluster.answering_addresses(now).is_empty()
                    && !node.cluster.others().is_empty();
                pause = TICK_OF_A_MEMBER;
                resolve_period = if is_isolated {
                    RESOLVE_PERIOD
                } else {
                    RESOLVE_PERIOD_OF_A_MEMBER
                };
            }
            Ok(false) => {}
            Err(error) if refusal_code(&error) == Some(NO_VACANCY) => {
                tokio::time::sleep(VACANCY_PAUSE).await;
            }
            Err(_) => tokio::time::sleep(ENROL_PAUSE).await,
        }
        tokio::select! {
            Some(Ok(reply)) = pending.join_next(), if !pending.is_empty() => note_reply(&node, reply),
            () = node.formation.woken() => {}
            () = node.clocks.pulse(pause) => {}
        }
    }
}

/// Stores an obstacle for `status`, and logs it once.
fn note_problem(node: &ClusterContext, error: Option<&anyhow::Error>) {
    let problem = error.map(|error| format!("{error:#}"));
    let changed = node.formation.update_problem(|known| {
        let changed = *known != problem;
        known.clone_from(&problem);
        changed
    });
    if let Some(text) = problem.filter(|_| changed) {
        node.record_event(EventKind::FoundingFailed, text);
    }
}

/// Finds the seeds' addresses, and this node's own.
async fn resolve_seeds(node: &ClusterContext, resolver: &mut Resolver) {
    let (addresses, errors) = resolver.resolve().await;
    for error in errors {
        warn!("{error}");
    }
    if node.settings.network.advertise.is_none() {
        let own = own_address(&addresses);
        node.update_address(|known| {
            let changed = own.is_some() && *known != own;
            if changed {
                *known = own;
            }
            changed
        });
    }
    node.formation.founding().set_resolved(addresses);
}

/// One tick. True when there is nothing left to do.
async fn run_once(
    node: &Arc<ClusterContext>,
    pending: &mut JoinSet<Reply>,
) -> anyhow::Result<bool> {
    let Some(mut hello) = node.hello() else {
        return Ok(false);
    };
    let ancestors = restored_ancestors(node, &hello)?;
    // The others have to copy a restored schema, even if it has no rows.
    if ancestors.is_some() && hello.data == DataHeld::Empty {
        hello.data = DataHeld::Rows;
    }
    let now = node.clocks.mono();
    let (step, stage) = {
        let answering = node.cluster.answering_addresses(now);
        let mut machine = node.formation.founding();
        machine.set_me(hello.clone());
        machine.set_ancestors(ancestors.unwrap_or_default());
        machine.set_answering(answering);
        let step = machine.tick(now, &mut Uuid::new_v4);
        if step.persist {
            let stored = node.store.set_founding(machine.durable());
            stored.context("the founding state can't be stored")?;
            machine.note_saved();
        }
        (step, machine.stage(now))
    };
    for request in step.requests {
        pending.spawn(send_request(Arc::clone(node), request));
    }
    act_on_stage(node, stage).await
}

/// The ancestors of a restored database that is yet to found its mesh.
fn restored_ancestors(
    node: &ClusterContext,
    hello: &Hello,
) -> anyhow::Result<Option<Vec<ClusterId>>> {
    if hello.cluster.is_some() {
        return Ok(None);
    }
    let record = RestoreRecord::read(&node.settings.paths.state_dir)?;
    let restored = record.filter(|it| it.system_identifier == Some(hello.system_identifier));
    Ok(restored.map(|it| it.ancestors))
}

/// Turns a standing into membership. True when the founding is over for this node.
async fn act_on_stage(node: &Arc<ClusterContext>, stage: FoundingStage) -> anyhow::Result<bool> {
    let member = node.cluster.with_roster(|_| ()).is_some();
    match stage {
        FoundingStage::Founder(decree) => {
            if !member {
                found_cluster(node, decree)?;
            }
            Ok(node.formation.founding().unaccepted().is_empty())
        }
        FoundingStage::Decreed(decree) => {
            if !member {
                let via = addresses_of(node, &decree);
                enrol_with_member(node, &via, decree.cluster).await?;
            }
            Ok(true)
        }
        FoundingStage::ClusterFound { cluster, via } => {
            if !member {
                enrol_with_member(node, &via, cluster).await?;
            }
            Ok(true)
        }
        FoundingStage::Member(_) => Ok(true),
        FoundingStage::Discovering
        | FoundingStage::Forming
        | FoundingStage::Candidate { .. }
        | FoundingStage::Promised { .. }
        | FoundingStage::Quarantined { .. } => Ok(false),
    }
}

/// Members named by the decree, the founder first: it holds the CA.
fn addresses_of(node: &ClusterContext, decree: &Decree) -> Vec<(NodeId, SocketAddr)> {
    let machine = node.formation.founding();
    let others = decree
        .members
        .iter()
        .map(|m| m.node)
        .filter(|n| *n != decree.founder);
    std::iter::once(decree.founder)
        .chain(others)
        .filter_map(|node| Some((node, machine.address_of(node)?)))
        .collect()
}

async fn send_request(node: Arc<ClusterContext>, request: founding::FoundingQuestion) -> Reply {
    let answer = node
        .formation
        .pairing
        .request(
            request.to,
            PairingQuestion::Founding(request.request.clone()),
        )
        .await;
    node.formation
        .note_pairing(answer.as_ref().err(), node.clocks.mono());
    (request, answer)
}

fn note_reply(node: &ClusterContext, (request, result): Reply) {
    let now = node.clocks.mono();
    let mut machine = node.formation.founding();
    match (&request.request, result) {
        // A node that is still preparing itself says so instead of introducing itself.
        (
            founding::Request::Hello(_),
            Ok((_, PairingAnswer::Founding(founding::Response::PromiseHeld { reason, .. }))),
        ) => {
            machine.note_unanswered(now, &request, &reason);
        }
        (_, Ok((from, PairingAnswer::Founding(response)))) => {
            machine.note_answered(now, &request, from, response)
        }
        (_, Ok((_, PairingAnswer::Enrolled(_)))) => {
            machine.note_unanswered(now, &request, "it sent an unexpected answer")
        }
        (_, Err(error @ PairingError::Refused { .. })) => {
            machine.note_refused(now, &request, &error.to_string())
        }
        (_, Err(error)) => machine.note_unanswered(now, &request, &error.to_string()),
    }
    drop(machine);
    // The awaited condition has changed, and `status` shows it.
    node.cluster.changed.notify_one();
}

/// The decree is on disk: makes the CA, our own certificate and the gossip key, and becomes the
/// first member. Each part is kept if an earlier attempt made it.
fn found_cluster(node: &ClusterContext, decree: Decree) -> anyhow::Result<()> {
    let now = node.clocks.now();
    let directory = &node.settings.paths.state_dir;
    let authority = match Authority::load(directory)? {
        Some(authority) => authority,
        None => {
            let authority = match restored_authority(node)? {
                Some(authority) => authority,
                None => super::keys::create_authority(node, decree.cluster)?,
            };
            authority.store(directory)?;
            authority
        }
    };
    let csr = node.credentials.csr()?;
    let certificate = authority.issue_named(
        &csr,
        decree.cluster,
        node.id(),
        now.wall,
        &super::keys::own_names(node),
    )?;
    let ca = vec![authority.ca_der().clone()];
    node.credentials.install(decree.cluster, certificate, ca)?;
    node.trust.set_authority(authority);
    node.trust.set_keyring(Some(mint_keyring(directory)?));
    expect_founders(node, &decree)?;
    let stage = if decree.founder_holds_data {
        Stage::Ready
    } else {
        Stage::Founding
    };
    let text = format!(
        "this node founded cluster {} with {} members",
        decree.cluster,
        decree.members.len()
    );
    // A restored mesh inherits settings.
    let roster = Roster {
        config: pgaa_base::config::mesh::read_applied(directory)?,
        ..Roster::founded(decree)
    };
    // The stage first: a roster without a stage would look like a member that is ready.
    node.cluster.enter_stage(stage)?;
    node.cluster.adopt_roster(roster, now)?;
    node.record_event(EventKind::Founded, text);
    node.formation.notify_enrolled();
    Ok(())
}

/// A CA below the root of the mesh that this one is restored from.
fn restored_authority(node: &AgentState) -> anyhow::Result<Option<Authority>> {
    let sealed = RestoreRecord::read(&node.settings.paths.state_dir)?.and_then(|it| it.sealed_root);
    let Some((sealed, passphrase)) = sealed.zip(pgaa_backup::passphrase(&node.settings)) else {
        return Ok(None);
    };
    let authority = Authority::below_sealed_root(&sealed, &passphrase, node.clocks.wall());
    Ok(authority
        .inspect_err(|error| warn!("applications need a new root certificate, because the backup's can't be used: {error}"))
        .ok())
}

/// Sets the limits of the token in the token file. That token admits the founding members, machines that take the place of
/// missing ones, and others only where the configuration says so.
fn expect_founders(node: &ClusterContext, decree: &Decree) -> anyhow::Result<()> {
    let (now, late_joins) = (node.clocks.now(), node.settings.late_joins);
    let machines = u32::from(node.settings.policy.expect);
    let expected = Expected {
        members: decree.members.iter().map(|member| member.node).collect(),
        machines_max: late_joins.is_zero().then_some(machines),
        ttl: late_joins.max(OUTLIVES_FOUNDING),
    };
    let founders = expected.members.iter().map(|it| (*it, now.mono));
    node.formation.admitted(now.mono).extend(founders);
    Ok(node.trust.tokens.note_founded(now.wall, &expected)?)
}

/// Fetches certificate, gossip keys and roster from the first member that gives them.
async fn enrol_with_member(
    node: &Arc<ClusterContext>,
    via: &[(NodeId, SocketAddr)],
    cluster: ClusterId,
) -> anyhow::Result<()> {
    let hello = node.hello().context("the database is not prepared yet")?;
    let mut refusal = None;
    for (member, address) in via {
        match enrol_with(node, *address, &hello).await {
            Ok(enrolled) => {
                let text = format!("enrolled in cluster {cluster} by {}", member.short());
                install_enrolment(node, enrolled, cluster)?;
                node.record_event(EventKind::Enrolled, text);
                return Ok(());
            }
            Err(error) => {
                match refusal_code(&error) {
                    Some(NO_SERVER) => node.formation.founding().note_stranded(*member),
                    // Ask no other member: it may not know yet of a machine that this member has just admitted.
                    Some(NO_VACANCY) => return Err(error),
                    _ => info!("{address} did not enrol this node: {error:#}"),
                }
                refusal = Some(error);
            }
        }
    }
    Err(refusal.unwrap_or_else(|| anyhow::anyhow!("no member that can enrol answers yet")))
}

fn refusal_code(error: &anyhow::Error) -> Option<&str> {
    match error.downcast_ref() {
        Some(PairingError::Refused { refusal, .. }) => Some(&refusal.code),
        _ => None,
    }
}

pub(super) async fn enrol_with(
    node: &ClusterContext,
    address: SocketAddr,
    hello: &Hello,
) -> anyhow::Result<Enrolled> {
    let csr_der = node.credentials.csr()?;
    let request = PairingQuestion::Enrol {
        hello: hello.clone(),
        csr_der,
        is_mesh_lost: node.formation.restore() == Some(RestoreProgress::Stranded(0)),
    };
    let answer = node.formation.pairing.request(address, request).await;
    node.formation
        .note_pairing(answer.as_ref().err(), node.clocks.mono());
    match answer?.1 {
        PairingAnswer::Enrolled(enrolled) => Ok(enrolled),
        PairingAnswer::Founding(founding::Response::PromiseHeld { reason, .. }) => {
            bail!("{reason}")
        }
        PairingAnswer::Founding(_) => bail!("it sent an unexpected answer"),
    }
}

fn install_enrolment(
    node: &ClusterContext,
    enrolled: Enrolled,
    cluster: ClusterId,
) -> anyhow::Result<()> {
    let now = node.clocks.now();
    if enrolled.roster.decree.cluster != cluster {
        bail!(
            "the roster is of cluster {}, not of {cluster}",
            enrolled.roster.decree.cluster
        );
    }
    let decree = &enrolled.roster.decree;
    if decree.member(node.id()).is_some() {
        expect_founders(node, decree)?;
    }
    let ca = vec![enrolled.ca_der.into()];
    node.credentials
        .install(cluster, enrolled.certificate_der.into(), ca)?;
    enrolled.keyring.store(&node.settings.paths.state_dir)?;
    node.trust.set_keyring(Some(enrolled.keyring));
    // The stage first: a roster without a stage would look like a member that is ready.
    let stage = Stage::enrolled(&enrolled.roster.decree, node.id());
    node.cluster.enter_stage(stage)?;
    node.cluster.adopt_roster(enrolled.roster, now)?;
    node.formation.notify_enrolled();
    Ok(())
}

/// The gossip keyring of the founder, minted once.
fn mint_keyring(state_dir: &std::path::Path) -> anyhow::Result<Keyring> {
    if let Some(keyring) = Keyring::load(state_dir)? {
        return Ok(keyring);
    }
    let keyring = Keyring::generate(&ring::rand::SystemRandom::new())?;
    keyring.store(state_dir)?;
    Ok(keyring)
}
