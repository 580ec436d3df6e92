//! Takes new keys of the cluster into use when the members have decided so: CA, certificate, gossip keys.
//! The join tokens end with the old ones, unless nobody else can know these.
//!
//! A member that was away gets them from the others, who know it by its own key.

use crate::state::agent::AgentState;
use crate::state::context::ClusterContext;
use crate::state::trust::known_keys;
use anyhow::{Context, bail};
use log::{debug, warn};
use pgaa_base::events::{EventKind, Severity};
use pgaa_base::trust::keys::KeySet;
use pgaa_base::trust::{Authority, names};
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::{ClusterId, KeyPrint, NodeId};
use pgaa_network::peer::{KeysAnswer, Refusal, SentKeys};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The interval of the check whether the keys in use are those that were decided.
const PERIOD: Duration = Duration::from_secs(1);

/// How long the others may take to use the new keys before their old sessions end.
const SWITCH_MAX: Duration = Duration::from_secs(15);

/// PostgreSQL reads its files again within this time after it was told to.
const RELOAD: Duration = Duration::from_secs(1);

/// Runs until the task is dropped.
pub async fn run(node: Arc<ClusterContext>) {
    let mut reported = String::new();
    loop {
        tokio::select! {
            () = node.trust.keys_changed() => {}
            () = node.clocks.pulse(PERIOD) => {}
        }
        if let Some(known) = node.cluster.with_roster(known_keys) {
            node.credentials.set_known_keys(known);
        }
        if let Err(error) = take_decided(&node).await {
            let text = format!("{error:#}");
            if text != reported {
                warn!("the new keys of the cluster can't be used yet: {text}");
            }
            reported = text;
        }
    }
}

/// The CA that was decided on, if this node was not removed, and the one before it if that change is routine.
fn decided_authority(node: &AgentState) -> Option<(KeyPrint, Option<KeyPrint>)> {
    let decided = node.cluster.with_roster(|roster| {
        let member = !roster.tombstones.contains_key(&node.id());
        let keys = roster.keys.as_ref().filter(|_| member);
        keys.map(|keys| (keys.ca, keys.routine_after))
    });
    decided.flatten()
}

/// Describes the effect on the join tokens.
pub fn describe_token_effects(routine: bool) -> &'static str {
    if routine {
        "join tokens stay valid"
    } else {
        "all join tokens are revoked"
    }
}

async fn take_decided(node: &Arc<ClusterContext>) -> anyhow::Result<()> {
    let Some((ca, routine_after)) = decided_authority(node) else {
        return Ok(());
    };
    let state_dir = &node.settings.paths.state_dir;
    let current = node.credentials.authority();
    let mut routine = routine_after.is_some() && routine_after == current;
    if current != Some(ca) {
        let (certificate_der, keys) = match KeySet::load(state_dir, ca)? {
            Some(keys) => (
                issue_own_certificate(node, &keys.authority)?,
                SentKeys::of(&keys),
            ),
            None => fetch_keys(node, ca).await?,
        };
        // A node that was away may have missed earlier rotations. If one was not routine, it has replaced the root.
        routine |= routine_after.is_some() && has_same_root(node, &keys.ca_der);
        install_keys(node, certificate_der, keys, routine)?;
    } else if !KeySet::is_marked(state_dir, ca) {
        return Ok(());
    }
    if routine {
        node.postgres.instance.reload_conf().await?
    } else {
        end_old_sessions(&node.agent).await?
    }
    KeySet::discard(state_dir, ca).context("the kept keys can't be removed")
}

fn has_same_root(node: &AgentState, ca_der: &[u8]) -> bool {
    let installed = node.credentials.current();
    let own = installed.enrolment.as_ref().and_then(|it| it.ca.first());
    let own = own.and_then(|it| Authority::root_key(it));
    own.is_some() && own == Authority::root_key(ca_der)
}

/// Enrols again with the join token, to get keys that were rotated before the members knew of this new node.
pub(super) async fn enrol_again(node: &ClusterContext, address: SocketAddr) -> anyhow::Result<()> {
    let hello = node.hello().context("the database is not prepared yet")?;
    let enrolled = super::founding::enrol_with(node, address, &hello).await?;
    let (cluster, lineage) = (enrolled.roster.decree.cluster, &enrolled.roster.lineage);
    let is_newer = node
        .cluster
        .with_roster(|own| own.decree.cluster == cluster && lineage.starts_with(&own.lineage));
    if is_newer != Some(true)
        || names::certified_key(&enrolled.ca_der) == node.credentials.authority()
    {
        return Ok(());
    }
    node.cluster.merge(&enrolled.roster, node.clocks.now())?;
    enrolled.keyring.store(&node.settings.paths.state_dir)?;
    let (certificate, ca) = (enrolled.certificate_der, enrolled.ca_der);
    node.credentials
        .install(cluster, certificate.into(), vec![ca.into()])?;
    node.trust.set_keyring(Some(enrolled.keyring));
    let text = "enrolled again, because the cluster has new keys";
    node.record_event(EventKind::Enrolled, text);
    node.formation.notify_enrolled();
    Ok(())
}

/// A CA with a new root. Encrypted backups keep that root, so it must be another key than the one that members trust.
pub fn create_authority(node: &AgentState, cluster: ClusterId) -> anyhow::Result<Authority> {
    let now = node.clocks.wall();
    Ok(match pgaa_backup::passphrase(&node.settings) {
        Some(_) => Authority::create_below_root(cluster, now)?,
        None => Authority::create(cluster, now)?,
    })
}

/// The names and addresses by which applications reach this node.
pub fn own_names(node: &AgentState) -> BTreeSet<String> {
    let network = &node.settings.network;
    let mut all = names::default_names(&node.settings.node.name, *node.address());
    all.extend(network.names.iter().chain(&network.host_name).cloned());
    all
}

/// This node's certificate by a CA that it holds.
pub fn issue_own_certificate(node: &AgentState, authority: &Authority) -> anyhow::Result<Vec<u8>> {
    let cluster = node.credentials.cluster();
    let cluster = cluster.context("this node has no certificate yet")?;
    let csr = node.credentials.csr()?;
    let issued = authority.issue_named(
        &csr,
        cluster,
        node.id(),
        node.clocks.wall(),
        &own_names(node),
    )?;
    Ok(issued.to_vec())
}

/// Asks the members that have them.
async fn fetch_keys(node: &AgentState, ca: KeyPrint) -> anyhow::Result<(Vec<u8>, SentKeys)> {
    let csr = node.credentials.csr()?;
    for (member, address) in node.cluster.others() {
        match node.peers.fetch_keys(member, address, &csr).await {
            Ok(answer) if names::certified_key(&answer.keys.ca_der) == Some(ca) => {
                return Ok((answer.certificate_der, answer.keys));
            }
            Ok(_) => debug!("{} has other keys", member.short()),
            Err(error) => debug!("{} gave no keys: {error}", member.short()),
        }
    }
    bail!("no member that answers has them")
}

/// The certificate last: until it is there, all of this is done again.
fn install_keys(
    node: &ClusterContext,
    certificate_der: Vec<u8>,
    keys: SentKeys,
    routine: bool,
) -> anyhow::Result<()> {
    let state_dir = &node.settings.paths.state_dir;
    let cluster = node.credentials.cluster();
    let cluster = cluster.context("this node has no certificate yet")?;
    let ca = names::certified_key(&keys.ca_der).context("the new CA has no key")?;
    if !routine {
        node.trust.tokens.revoke_all()?;
    }
    keys.keyring.store(state_dir)?;
    if !keys.ca_key.is_empty() {
        let authority = Authority::from_parts(&keys.ca_key, &keys.ca_der)?;
        authority.store(state_dir)?;
        node.trust.set_authority(authority);
    }
    // This directory marks the remaining work, also after a crash.
    KeySet::mark_pending(state_dir, ca)?;
    let trusted = vec![keys.ca_der.into()];
    node.credentials
        .install(cluster, certificate_der.into(), trusted)?;
    node.trust.set_keyring(Some(keys.keyring));
    let text = format!(
        "the cluster has new keys: this node no longer accepts the old ones, and {}",
        describe_token_effects(routine)
    );
    let severity = if routine {
        Severity::Info
    } else {
        Severity::Warning
    };
    node.event_with(severity, EventKind::KeysChanged, text);
    Ok(())
}

/// Ends the sessions that logged in with an old certificate, as soon as the members can log in with new ones.
async fn end_old_sessions(node: &Arc<AgentState>) -> anyhow::Result<()> {
    node.postgres.instance.reload_conf().await?;
    let reloaded = node.clocks.mono();
    sleep(RELOAD).await;
    while node.clocks.mono().since(reloaded) < SWITCH_MAX && !have_all_switched(node).await {
        sleep(Duration::from_millis(200)).await;
    }
    let age = node.clocks.mono().since(reloaded).saturating_sub(RELOAD);
    let ended = node.postgres.instance.end_mesh_sessions(age).await?;
    debug!("{ended} sessions of other members were ended");
    Ok(())
}

/// Do all members that can be reached prove themselves by the new CA?
async fn have_all_switched(node: &Arc<AgentState>) -> bool {
    let reach = node.cluster.reach(node.clocks.mono());
    for (member, address) in node.cluster.others() {
        let up = reach.get(&member) == Some(&Reach::Up);
        let generation = node.identity.generation();
        if up && node.peers.ping(member, address, generation).await.is_err() {
            return false;
        }
    }
    true
}

/// Gives a member that is known by its own key a certificate and the keys that belong to it: the CA's own
/// key only if it is ready.
pub fn answer_request(
    node: &ClusterContext,
    from: NodeId,
    csr_der: &[u8],
) -> Result<KeysAnswer, Refusal> {
    let later = || Refusal::new("later", "this member doesn't have the new keys yet");
    let roster = node.cluster.roster().ok_or_else(later)?;
    let decided = roster.keys.as_ref().map(|keys| keys.ca);
    if decided.is_some() && node.credentials.authority() != decided {
        return Err(later());
    }
    let ready = |roster: &Roster| {
        let record = roster.record(from);
        record.is_some_and(|record| record.state == NodeState::Ready)
    };
    let cluster = roster.decree.cluster;
    let now = node.clocks.wall();
    let issued = node.trust.with_authority(|authority| {
        let names = roster
            .record(from)
            .map(|it| names::default_names(&it.name, Some(it.endpoints.postgres.ip())));
        let certificate =
            authority.issue_named(csr_der, cluster, from, now, &names.unwrap_or_default())?;
        let key = authority.key_pkcs8();
        Ok::<_, pgaa_base::trust::AuthorityError>((certificate, authority.ca_der().to_vec(), key))
    });
    let (certificate, ca_der, key) = issued
        .ok_or_else(later)?
        .map_err(|error| Refusal::new("bad_request", &error.to_string()))?;
    let keyring = node.trust.keys().map_err(|_| later())?;
    node.record_event(
        EventKind::KeysGiven,
        format!("{} got the cluster's new keys", roster.name_of(from)),
    );
    Ok(KeysAnswer {
        certificate_der: certificate.to_vec(),
        keys: SentKeys {
            ca_der,
            ca_key: if ready(&roster) {
                key
            } else {
                Default::default()
            },
            keyring,
        },
    })
}
