//! A mesh of the newest release is upgraded node by node, while applications write.

use super::records::Records;
use super::{
    await_converged, await_health_except, interrupt_migration, load_module, shop, upgrade_running,
};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::node::Node;
use pgaa_harness::release;
use pgaa_harness::scenario::play_unstarted;
use std::fs;

const RATE: Rate = Rate::PerSecond(20);

#[test]
fn a_mesh_of_the_newest_release_upgrades_under_load() -> Result<()> {
    play_unstarted(4, |cluster| {
        let all @ [a, b, c, d] = cluster.each()?;
        let members = [a, b, c];
        let shop = shop::open(cluster, release::newest()?)?;
        let records = Records::read(&members, shop.release)?;
        let mut loads: [Load; 4] = Default::default();
        for (node, load) in members.into_iter().zip(&mut loads) {
            load.repeat(node, shop::SALE, RATE)?;
        }
        upgrade_agents(cluster, members)?;
        // Applications leave a node for its restart, and go on writing to the others.
        for (node, load) in members.into_iter().zip(&mut loads) {
            std::mem::take(load).stop()?;
            load_module(cluster, node)?;
            await_converged(node)?;
            load.repeat(node, shop::SALE, RATE)?;
        }
        records.are_kept()?;
        shop.change_and_grow(cluster)?;
        loads[3].repeat(d, shop::SALE, RATE)?;
        shop.restore_backup(a)?;
        loads.into_iter().try_for_each(Load::stop)?;
        for node in all {
            let log = fs::read_to_string(node.file("pgbench.log"))?;
            ensure!(!log.contains("error"), "{}: {log}", node.name());
        }
        shop.is_whole(cluster)
    })
}

/// The first upgrade finds a queued row, and is killed half-way.
fn upgrade_agents(cluster: &Cluster, members @ [a, b, c]: [&Node; 3]) -> Result<()> {
    b.stop_agent()?;
    shop::queue_row(cluster, a, c)?;
    a.hold("migrated")?;
    upgrade_running(a)?;
    b.start_agent()?;
    interrupt_migration(cluster, a)?;
    await_converged(a)?;
    // The agents of both versions compare rows, and grant the schema lease.
    let verified = a.ask_within(120, &["verify", "taxes"])?;
    ensure!(verified.status.success(), "{verified:?}");
    a.application_sql("create table public.early (id int primary key)")?;
    cluster.await_schema_on(a, &members)?;
    for node in [b, c] {
        upgrade_running(node)?;
        await_converged(node)?;
    }
    await_health_except(cluster, &members, &["restart_pending", "rows_removed"])
}
