//! `writes.site_roles`: each site's roles write on that site's home.

mod failover;
mod judge;
mod roles;
mod undo;

use crate::failover::configure_routing;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::{Node, SITE_ROLES};
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::{Entrance, Session};
use pgaa_harness::sites::{Line, across, over, site_roles};

const SHORT_LINE: Line = Line {
    delay_ms: [2, 3],
    loss: 0.0,
};

/// Plays a scenario on a server in each of so many sites, with a role for each. One more machine in the last site isn't started.
fn play_with(
    count: usize,
    settings: &str,
    scenario: impl FnOnce(&Cluster, &[&Node]) -> Result<()>,
) -> Result<()> {
    let play = || {
        play_unstarted(count + 1, |cluster| {
            let servers: Vec<&Node> = cluster.nodes()[..count].iter().collect();
            for node in cluster.nodes() {
                node.configure_agent(&cluster.config(count))?;
                configure_routing(node)?;
                node.amend_agent(&format!("{settings}\n{}", site_roles(count)))?;
            }
            cluster.boot(&servers)?;
            cluster.eventually(ASSEMBLY_MAX, "the servers are a mesh", |it| {
                it.assembled_among(&servers)
            })?;
            (0..count).try_for_each(|site| await_writer(cluster, site, servers[site]))?;
            scenario(cluster, &servers)
        })
    };
    over(SHORT_LINE, || across(&[0, 1, 2][..count], play))
}

fn session_of(site: usize, server: &Node) -> Result<Session> {
    Session::open_at(&Entrance::of(server).as_role(SITE_ROLES[site]))
}

/// Runs statements as the role of a site.
fn run_as(site: usize, server: &Node, statements: &str) -> Result<String> {
    session_of(site, server)?.text(statements)
}

fn await_writer(cluster: &Cluster, site: usize, server: &Node) -> Result<()> {
    let what = format!("site {site} writes on {}", server.name());
    let writes = |_: &Cluster| {
        ensure!(run_as(site, server, "show transaction_read_only")? == "off");
        Ok(())
    };
    cluster.eventually(RECOVERY_MAX, &what, writes).map(drop)
}

/// Fails unless this has failed with these words.
fn ensure_refused<T>(outcome: Result<T>, words: &str) -> Result<()> {
    let error = outcome
        .err()
        .with_context(|| format!("no refusal with {words:?}"))?;
    ensure!(format!("{error:#}").contains(words), "{error:#}");
    Ok(())
}
