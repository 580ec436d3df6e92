//! Puts a configuration into force: parameters and access rules in place, everything else by a restart of the agent.

use super::call_member;
use crate::local::server_conf::{run_blocking, write_file};
use crate::state::agent::AgentState;
use crate::state::config::RefusedConfig;
use crate::state::context::ConfigContext;
use log::debug;
use pgaa_backup as backup;
use pgaa_base::config::{self, Loaded, MachineFacts, mesh};
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::mesh_config::{Inheritance, MeshConfig};
use pgaa_core::ids::{DataEpoch, KeyPrint};
use pgaa_core::time::Mono;
use pgaa_network::peer::ConfigRequest;
use pgaa_postgres::instance::held;
use pgaa_postgres::instance::provision::is_provisioned;
use pgaa_postgres::instance::server::Server;
use pgaa_postgres::refresh_access;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The delay before a transient failure is retried.
const RETRY: Duration = Duration::from_secs(10);

/// How long each member before this one may take to restart its agent.
const TURN_MAX: Duration = Duration::from_secs(10);
const TURN_POLL: Duration = Duration::from_millis(100);

/// Follows the mesh's settings.
#[derive(Default)]
pub(super) struct Follower {
    tried_at: Option<Mono>,
    /// The settings and the CA for which the database has its [`Inheritance`].
    stored: Option<(DataEpoch, u64, Option<KeyPrint>)>,
}

impl Follower {
    pub(super) async fn run_once(&mut self, node: &Arc<ConfigContext>) {
        if let Some(wanted) = self.due_version(node) {
            self.tried_at = Some(node.clocks.mono());
            let _busy = node.config.busy.lock().await;
            match node.config.loaded().with_mesh(&wanted) {
                Ok(next) => drop(activate_settings(node, next, true).await),
                Err(error) => refuse_version(node, wanted.version, error.to_string(), false),
            }
        }
        if let Err(error) = self.store_in_database(node).await {
            debug!("the mesh's settings can't be stored in the database yet: {error:#}");
        }
    }

    /// The version to apply now. Before this node is a member, a restore may have stored one.
    fn due_version(&self, node: &AgentState) -> Option<MeshConfig> {
        let loaded = node.config.loaded();
        let refused = node.config.refused.lock().clone();
        let is_written = node.config.applied.lock().is_some()
            && refused.as_ref().is_none_or(|it| !it.is_transient);
        let new =
            |wanted: &MeshConfig| (!is_written || *wanted != loaded.mesh).then(|| wanted.clone());
        let wanted = node.cluster.with_roster(|roster| new(&roster.config));
        let wanted = wanted
            .unwrap_or_else(|| new(&mesh::read_applied(&node.settings.paths.state_dir).ok()?))?;
        let has_rested = self
            .tried_at
            .is_none_or(|at| node.clocks.mono().since(at) >= RETRY);
        let is_open =
            refused.is_none_or(|it| it.version != wanted.version || it.is_transient && has_rested);
        (is_open && node.config.watch_next().borrow().is_none()).then_some(wanted)
    }

    async fn store_in_database(&mut self, node: &ConfigContext) -> anyhow::Result<()> {
        let loaded = node.config.loaded();
        let is_due = !node.settings.policy.is_witness
            && *node.server.migrated()
            && node.for_cluster.trust.holds_authority();
        let epoch = node
            .server
            .summary()
            .epoch
            .filter(|_| is_due && node.cluster.lifecycle().stage == Stage::Ready);
        let wanted = epoch.map(|epoch| (epoch, loaded.mesh.version, node.credentials.authority()));
        if wanted.is_some() && wanted != self.stored {
            let instance = &node.postgres.instance;
            let earlier = instance.stored_mesh_config().await?;
            let parsed = earlier
                .as_deref()
                .and_then(|it| serde_json::from_str(it).ok());
            let inheritance = Inheritance {
                sealed_root: seal_root(node).await?,
                ..mesh::for_restore(&loaded, parsed.unwrap_or_default())
            };
            if earlier.is_some() || !inheritance.is_empty() {
                instance
                    .store_mesh_config(&serde_json::to_string(&inheritance)?)
                    .await?;
            }
        }
        self.stored = wanted;
        Ok(())
    }
}

/// The root certificate for a restored mesh, if the backups are encrypted.
async fn seal_root(node: &ConfigContext) -> anyhow::Result<Option<String>> {
    let root = node
        .for_cluster
        .trust
        .with_authority(|it| it.separate_root(node.clocks.wall()));
    let Some(root) = root.transpose()?.flatten() else {
        return Ok(None);
    };
    run_blocking(node, move |settings| {
        backup::passphrase(settings)
            .map(|it| root.seal_root(&it))
            .transpose()
    })
    .await
}

/// Reads the files again, and returns whether the agent restarts for them. Wrong files change nothing.
pub(super) async fn reload_files(node: &Arc<ConfigContext>) -> anyhow::Result<bool> {
    let _busy = node.config.busy.lock().await;
    let sources = &node.config.sources;
    let read = config::load(sources, &MachineFacts::of_machine(sources))?;
    let newest = node
        .cluster
        .with_roster(|roster| read.with_mesh(&roster.config).ok());
    let restarts = activate_settings(node, newest.flatten().unwrap_or(read), false).await?;
    node.record_event(
        EventKind::ConfigReloaded,
        "the configuration files were read again",
    );
    Ok(restarts)
}

/// Returns whether the agent restarts for it. `takes_turns` if all members do this now.
async fn activate_settings(
    node: &Arc<ConfigContext>,
    next: Loaded,
    takes_turns: bool,
) -> anyhow::Result<bool> {
    let (version, restarts) = (
        next.mesh.version,
        !node.settings.is_same_for_agent(&next.settings),
    );
    let done = async {
        if !restarts {
            return write_version(node, next).await;
        }
        if takes_turns {
            await_turn(node, version).await;
        }
        mesh::store_files(&next.settings.paths.state_dir, &next.mesh)?;
        node.config.set_next(Arc::new(next));
        Ok(())
    };
    let done: anyhow::Result<()> = done.await;
    match &done {
        Ok(()) => *node.config.refused.lock() = None,
        Err(error) => refuse_version(node, version, format!("{error:#}"), true),
    }
    done.map(|()| restarts)
}

fn refuse_version(node: &AgentState, version: u64, text: String, is_transient: bool) {
    let refused = RefusedConfig {
        version,
        text,
        is_transient,
    };
    if node.config.refused.lock().replace(refused.clone()).as_ref() != Some(&refused) {
        let text = format!("this node keeps its earlier settings: {}", refused.text);
        node.record_event(EventKind::ConfigRefused, text);
    }
    node.cluster.changed.notify_one();
}

/// Agents restart in the order of their UUIDs, so that a majority keeps voting.
async fn await_turn(node: &Arc<ConfigContext>, version: u64) {
    if node.cluster.lifecycle().stage != Stage::Ready {
        return;
    }
    let before = node
        .cluster
        .others()
        .into_iter()
        .filter(|(member, _)| *member < node.id());
    for (member, _) in before {
        let is_down = || {
            node.cluster.reach(node.clocks.mono()).get(&member)
                == Some(&pgaa_core::cluster::reachability::Reach::Down)
        };
        let restarted = async {
            while !is_down()
                && !call_member(node, member, &ConfigRequest::State)
                    .await
                    .is_ok_and(|it| it.version >= version)
            {
                sleep(TURN_POLL).await;
            }
        };
        let _ = timeout(TURN_MAX, restarted).await;
    }
}

async fn write_version(node: &AgentState, next: Loaded) -> anyhow::Result<()> {
    let (state_dir, next) = (&node.settings.paths.state_dir, Arc::new(next));
    let before = mesh::read_applied(state_dir).unwrap_or_default();
    if before != next.mesh {
        mesh::store_applied(state_dir, &next.mesh)?;
        let lines = mesh::public_difference(&before, &next.mesh, &next.files).join("; ");
        let text = format!(
            "version {} of the mesh's settings applies: {lines}",
            next.mesh.version
        );
        node.record_event(EventKind::ConfigChanged, text);
    }
    let has_server = !node.settings.policy.is_witness && is_provisioned(&next.settings);
    if has_server {
        // Before anybody can write the new parameters.
        let vetted = Arc::clone(&next);
        run_blocking(node, move |_| held::vet_parameters(&vetted.settings)).await?;
    }
    node.config.set_loaded(Arc::clone(&next));
    if has_server && write_file(node).await? | refresh_access(&next.settings)?.any() {
        run_blocking(node, |settings| Server::new(&settings.postgres)?.reload()).await?;
    }
    *node.config.applied.lock() = Some(next.mesh.version);
    node.config.raise_revision();
    node.cluster.changed.notify_one();
    Ok(())
}
