//! `pgaa-agent balancer` and `prometheus`: what the machines around the mesh need to know of it.

use super::change::apply_change;
use super::connection::root_certificate;
use crate::state::agent::AgentState;
use crate::state::context::{ClusterContext, ConfigContext};
use anyhow::{Context, ensure};
use pgaa_base::config::mesh::parse_assignment;
use pgaa_base::config::{BALANCER_KEY, Seed};
use pgaa_core::cluster::state::NodeState;
use pgaa_network::balancer::feed::{FeedKey, FeedMesh, FeedServer};
use pgaa_network::balancer::{BalancedNode, Balancer, BalancerFile};
use pgaa_network::control::ActOutcome;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

const UNREADY: &str = "this node is in no cluster yet: pgaa-agent wait --for=ready";

/// The port of a setting, if other machines can reach it.
fn open_port(address: Option<SocketAddr>, setting: &str, usual: u16) -> anyhow::Result<u16> {
    let open = address.filter(|it| !it.ip().is_loopback());
    open.map(|it| it.port()).with_context(|| {
        format!(
            "other machines can't reach {setting}: pgaa-agent config set {setting}=0.0.0.0:{usual}"
        )
    })
}

/// A load balancer for the present members, without logins and rules.
pub(super) fn balancer_for(
    node: &ClusterContext,
    site: Option<String>,
) -> anyhow::Result<Balancer> {
    let roster = node.cluster.roster().context(UNREADY)?;
    let mut records: Vec<_> = roster.records.values().collect();
    // A dead node and its successor can have one name. The later entry of the map wins.
    records.sort_by_key(|it| it.state != NodeState::Ready);
    let by_name: BTreeMap<_, _> = records.into_iter().map(|it| (&it.name, it)).collect();
    let nodes = by_name.into_values().map(|it| BalancedNode {
        name: it.name.to_string(),
        address: it.endpoints.postgres.to_string(),
        site: it.site.clone(),
    });
    Ok(Balancer {
        probes_port: open_port(node.settings.network.probes, "network.probes", 7434)?,
        nodes: nodes.collect(),
        site,
        logins: Vec::new(),
        rules: Vec::new(),
        own_networks: Vec::from_iter(
            node.settings
                .postgres
                .clients
                .iter()
                .flat_map(|it| it.parse()),
        ),
        root_certificate: root_certificate(node)?,
    })
}

/// The members, for a load balancer that follows them.
pub(super) fn describe_mesh(node: &AgentState, balancer: &Balancer) -> anyhow::Result<FeedMesh> {
    let roster = node.cluster.roster().context(UNREADY)?;
    let mut records: Vec<_> = roster.records.values().collect();
    // A dead node and its successor can have one address. The later entry wins.
    records.sort_by_key(|it| (&it.name, it.state != NodeState::Ready));
    let servers = records.into_iter().map(|it| FeedServer {
        host: it.endpoints.postgres.ip(),
        port: it.endpoints.postgres.port(),
        group: balancer.group_of(&it.site),
    });
    let seeds = node.settings.seeds.iter().filter_map(|seed| match seed {
        Seed::Address(address) => Some(address.ip().to_string()),
        Seed::Dns { name, .. } => Some(name.clone()),
        Seed::Exec(_) => None,
    });
    Ok(FeedMesh {
        servers: servers.collect(),
        probes_port: balancer.probes_port,
        database: node.settings.policy.database.clone(),
        seeds: seeds.collect(),
        targets: Vec::from_iter(scrape_targets(node).unwrap_or_default()),
    })
}

/// The `exec:` seeds that are scripts, by path.
fn seed_scripts(node: &AgentState) -> BTreeMap<String, String> {
    let read = |path: &Path| {
        let text = fs::read_to_string(path)
            .ok()
            .filter(|it| it.starts_with("#!"))?;
        Some((path.to_str()?.to_owned(), text))
    };
    node.settings
        .seeds
        .iter()
        .filter_map(Seed::program)
        .filter_map(read)
        .collect()
}

/// Returns a configuration file for a load balancer.
///
/// For user-data, the result's JSON has the `version` of the settings that the agents have yet to apply. For any file, it can have a
/// `warning`.
pub(super) async fn describe_balancer(
    node: &Arc<ConfigContext>,
    file: BalancerFile,
    site: Option<String>,
) -> anyhow::Result<ActOutcome> {
    let mut balancer = balancer_for(&node.for_cluster, site)?;
    let sites: BTreeSet<&str> = balancer.nodes.iter().map(|it| it.site.as_str()).collect();
    ensure!(
        balancer.site.as_deref().is_none_or(|it| sites.contains(it)),
        "no server is in that site: the sites are {sites:?}"
    );
    ensure!(
        !node.settings.policy.is_witness,
        "a witness doesn't know who may log in; run this on a server"
    );
    balancer.rules = node.postgres.instance.login_rules().await?;
    let mut warnings = Vec::from_iter(access_warning(&balancer, file));
    let outcome = |text, version: Option<u64>, warnings: Vec<String>| {
        let warning = (!warnings.is_empty()).then(|| warnings.join("\n"));
        ActOutcome::done(text).with_json(json!({ "version": version, "warning": warning }))
    };
    if file == BalancerFile::UserData {
        let (mesh, slots) = (
            describe_mesh(node, &balancer)?,
            node.settings.policy.max_nodes,
        );
        match provide_key(node).await {
            Ok((key, version)) => {
                let text = balancer.following_user_data(&key, &mesh, slots, &seed_scripts(node));
                warnings.extend((text.len() > 16 << 10).then(|| {
                    "EC2 takes only 16 KiB of user-data; compress this one with gzip, which cloud-init reads too".to_owned()
                }));
                return Ok(outcome(text, version, warnings));
            }
            Err(error) => warnings.push(format!(
                "this load balancer won't learn of new nodes or passwords, so print it again later: {error:#}"
            )),
        }
    }
    if matches!(file, BalancerFile::UserData | BalancerFile::Userlist) {
        balancer.logins = node.postgres.instance.logins().await?;
    }
    Ok(outcome(balancer.render(file), None, warnings))
}

/// Names the networks that the servers admit, and HAProxy doesn't.
fn access_warning(balancer: &Balancer, file: BalancerFile) -> Option<String> {
    let restricted = balancer.client_networks().restricted;
    let has_haproxy = matches!(file, BalancerFile::UserData | BalancerFile::Haproxy);
    (has_haproxy && !restricted.is_empty()).then(|| {
        format!(
            "HAProxy can't tell roles apart, so it refuses the networks that may do less than those of postgres.clients: {}. \
             Let them use port 6432, or connect to the nodes",
            restricted.join(", ")
        )
    })
}

/// The mesh's key for load balancers, which is generated if there is none. For a new key, it also returns the version of the settings that
/// contains the key.
async fn provide_key(node: &Arc<ConfigContext>) -> anyhow::Result<(String, Option<u64>)> {
    let roster = node.cluster.roster().context(UNREADY)?;
    let newest = node.config.loaded().with_mesh(&roster.config).ok();
    let settings = newest
        .as_ref()
        .map_or(&node.settings.network, |it| &it.settings.network);
    if let Some(key) = &settings.balancer_key {
        return Ok((key.0.clone(), None));
    }
    let key = FeedKey::generate().context("the operating system provides no random numbers")?;
    let edit = parse_assignment(&format!("{BALANCER_KEY}={key}")).map_err(anyhow::Error::msg)?;
    Ok((key, apply_change(node, &[edit], false).await?.json.as_u64()))
}

fn scrape_targets(node: &AgentState) -> anyhow::Result<BTreeSet<SocketAddr>> {
    let port = open_port(node.settings.network.http, "network.http", 7433)?;
    let roster = node.cluster.roster().context(UNREADY)?;
    let records = roster.all_records();
    Ok(records
        .map(|it| SocketAddr::new(it.endpoints.grpc.ip(), port))
        .collect())
}

/// A configuration for Prometheus. If `balancers` are given, Prometheus gets the list of nodes from them. The alerts depend on the job's
/// name.
pub(super) fn describe_scrape_job(
    node: &AgentState,
    balancers: &[String],
) -> anyhow::Result<ActOutcome> {
    let targets = json!(scrape_targets(node)?);
    let urls = balancers
        .iter()
        .map(|host| json!({ "url": format!("http://{host}:7433/"), "refresh_interval": "10s" }));
    let source = match balancers {
        [] => format!("static_configs:\n      - targets: {targets}"),
        _ => format!("http_sd_configs: {}", json!(Vec::from_iter(urls))),
    };
    Ok(ActOutcome::done(format!(
        "# Copy /usr/share/pgaa/monitoring/alerts.yml from a node to pgaa-alerts.yml, beside this file.\n\
         rule_files: [pgaa-alerts.yml]\n\
         scrape_configs:\n  - job_name: pgaa\n    {source}\n"
    )))
}
