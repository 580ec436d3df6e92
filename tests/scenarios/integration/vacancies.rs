//! The user-data's token admits a machine only while the mesh lacks a node.

use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::state::NodeState;
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::{Node, NodeConfig};
use pgaa_harness::scenario::play_unstarted;

/// Waits until the machine says why it is refused. It has no keys, and no rows.
fn await_refusal(cluster: &Cluster, machine: &Node) -> Result<()> {
    cluster.eventually(RECOVERY_MAX, "the machine is refused", |_| {
        machine.tells("token_refused", "only fills a vacancy")
    })?;
    ensure!(machine.status()?.cluster.is_none() && !machine.file("state/ca.key").exists());
    ensure!(machine.sql("select to_regclass('public.note') is null")? == "t");
    Ok(())
}

fn is_ready(node: &Node) -> bool {
    node.status()
        .is_ok_and(|it| it.node.state == NodeState::Ready)
}

fn boot_mesh(cluster: &Cluster, founders: &[&Node]) -> Result<NodeConfig> {
    let config = NodeConfig {
        late_joins_h: 1,
        ..cluster.config(founders.len())
    };
    for node in cluster.nodes() {
        node.configure_agent(&config)?;
    }
    cluster.boot(founders)?;
    cluster.eventually(ASSEMBLY_MAX, "the founders are a mesh", |it| {
        it.assembled_among(founders)
    })?;
    founders[0].application_sql("create table note as select 7")?;
    await_answer(cluster, founders, "table note", "7")?;
    Ok(config)
}

#[test]
fn one_of_two_waiting_machines_fills_a_dead_members_place() -> Result<()> {
    play_unstarted(5, |cluster| {
        let [a, b, dead, d, e] = cluster.each()?;
        boot_mesh(cluster, &[a, b, dead])?;
        cluster.boot(&[d, e])?;
        await_refusal(cluster, d)?;
        await_refusal(cluster, e)?;

        dead.stop_agent()?;
        cluster.eventually(RECOVERY_MAX, "the restarting member is down", |_| {
            let members = [a.status()?.members, b.status()?.members].concat();
            let mut views = members.iter().filter(|it| it.name == dead.name());
            ensure!(views.all(|it| it.reach == Reach::Down));
            Ok(())
        })?;
        // Longer than the interval at which the machines ask.
        std::thread::sleep(seconds(4));
        await_refusal(cluster, d)?;
        await_refusal(cluster, e)?;

        cluster.net.isolate(dead.name())?;
        cluster.eventually(RECOVERY_MAX, "one has joined", |_| {
            ensure!(is_ready(d) || is_ready(e));
            Ok(())
        })?;
        let [new, other] = if is_ready(d) { [d, e] } else { [e, d] };
        await_answer(cluster, &[new], "table note", "7")?;
        await_refusal(cluster, other)
    })
}

#[test]
fn an_operator_makes_room_with_a_token_or_a_higher_number() -> Result<()> {
    play_unstarted(3, |cluster| {
        let [a, invited, waiting] = cluster.each()?;
        let config = boot_mesh(cluster, &[a])?;
        let token = a.order(&["token", "create", "--machines", "any"])?;
        let token = token.trim().to_owned();
        invited.configure_agent(&NodeConfig { token, ..config })?;
        cluster.boot(&[invited, waiting])?;
        cluster.eventually(RECOVERY_MAX, "the created token admits", |it| {
            it.assembled_among(&[a, invited])
        })?;
        await_refusal(cluster, waiting)?;
        a.order(&["config", "set", "cluster.wanted_nodes=3"])?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        await_answer(cluster, &[waiting], "table note", "7")
    })
}
