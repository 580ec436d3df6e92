//! The steps of an upgrade: refusing versions that this agent can't work with, and migrating.

use crate::state::context::DaemonContext;
use crate::state::misconfigured::Misconfigured;
use crate::state::store::Store;
use anyhow::anyhow;
use futures_util::future::join_all;
use pgaa_base::clock::Clocks;
use pgaa_base::config::Settings;
use pgaa_base::trust::{Credentials, Identity};
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::record::NodeRecord;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::versions::{Release, UPGRADE_PATHS};
use pgaa_core::ids::DataEpoch;
use pgaa_core::observed::PostgresFacts;
use pgaa_network::peer::Peers;
use pgaa_postgres::{self as postgres, Postgres, Setup, SqlError};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Fails if a newer agent has run on this node, or if its server or a member runs a release before the previous one. Writes
/// nothing, so the earlier package can be installed again.
pub async fn refuse_other_versions(settings: &Settings, clocks: Clocks) -> anyhow::Result<()> {
    // The server may be down, so the state directory has the format too.
    let found = Store::new(&settings.paths.state_dir).format()?;
    let known = postgres::newest_migration();
    let setup = Postgres::new(settings).setup;
    let own = match found > known {
        true => Err(SqlError::AgentTooOld { found, known }),
        false if settings.policy.is_witness => Ok(()),
        false => setup.refuse_other_versions().await,
    };
    let names = outdated_members(settings, &setup, clocks).await?.join(", ");
    if !names.is_empty() {
        let error = anyhow!("a release before 0.6.0 is running on {names}. {UPGRADE_PATHS}");
        return Err(Misconfigured(error).into());
    }
    Ok(own.map_err(|error| Misconfigured(error.into()))?)
}

/// The members that answer, and run an outdated agent or server module. The list is empty once this version has run here, because then the
/// others must upgrade.
async fn outdated_members(
    settings: &Settings,
    setup: &Setup,
    clocks: Clocks,
) -> anyhow::Result<Vec<String>> {
    let directory = &settings.paths.state_dir;
    let Some((me, roster)) = Identity::known(directory)?.zip(Store::new(directory).roster()?)
    else {
        return Ok(Vec::new());
    };
    let stored = |record: &NodeRecord| Release::of(&record.versions.agent);
    if roster.record(me).and_then(stored) == Some(Release::Current) {
        return Ok(Vec::new());
    }
    // Only an agent of the previous release has seen its members restart with that release's module.
    let old_servers = match roster.record(me).and_then(stored) {
        Some(Release::Previous) => setup.outdated_servers().await.unwrap_or_default(),
        Some(Release::Outdated | Release::Current) | None => Vec::new(),
    };
    let peers = Peers::new(Arc::new(Credentials::open(directory, me, clocks)?));
    let is_suspect =
        |it: &&NodeRecord| stored(it) == Some(Release::Outdated) || old_servers.contains(&it.node);
    let suspects = roster
        .all_records()
        .filter(|it| it.node != me)
        .filter(is_suspect);
    let asked = suspects.map(async |member| {
        let is_outdated = match running_release(&peers, &roster, member).await? {
            Release::Outdated => true,
            Release::Previous => old_servers.contains(&member.node),
            Release::Current => false,
        };
        is_outdated.then(|| member.name.to_string())
    });
    Ok(join_all(asked).await.into_iter().flatten().collect())
}

/// Asks a member which release it runs. `None` if it doesn't answer, or has just started.
async fn running_release(peers: &Peers, roster: &Roster, member: &NodeRecord) -> Option<Release> {
    let (node, address) = (member.node, member.endpoints.grpc);
    let offer = roster.with_records(|_| false);
    let (theirs, _) = peers
        .exchange(node, address, BTreeMap::new(), offer)
        .await
        .ok()?;
    Release::running(
        theirs.record(node)?,
        peers.ping(node, address, 0).await.ok()?,
    )
}

/// The database that this process has migrated last.
#[derive(Debug, Clone, Copy)]
pub struct MigratedDatabase {
    pub epoch: DataEpoch,
    /// Did the server have this agent's module then?
    pub had_module: bool,
}

/// Has the server loaded this agent's module?
pub fn has_module(facts: &PostgresFacts) -> bool {
    let awaited = |name: &String| name == "shared_preload_libraries";
    facts.module_problem.is_none() && !facts.restart_pending.iter().any(awaited)
}

/// Brings the schema to this agent's version, and the lines in pg_hba.conf to its settings.
pub async fn migrate_schema(node: &DaemonContext) -> anyhow::Result<()> {
    node.postgres.setup.prepare(node.id()).await?;
    if node.store.format()? != postgres::newest_migration() {
        node.store.set_format(postgres::newest_migration())?;
    }
    if node.cluster.lifecycle().stage == Stage::Left {
        // Migrations create event triggers.
        node.postgres.ddl.drop_code_guard().await?;
    }
    if postgres::refresh_access(&node.config.loaded().settings)?.any() {
        node.postgres.instance.reload_conf().await?;
    }
    Ok(())
}
