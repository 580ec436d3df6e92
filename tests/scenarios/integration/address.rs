//! A node whose IP address changes is adopted by the others.

use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::server_file;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};
use pgaa_harness::workload::{await_convergence, create_orders, write_orders};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

#[test]
fn a_node_with_a_new_address_stays_in_the_mesh() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_orders(cluster)?;
        let id = c.status()?.answered_by.node;
        let address = Ipv4Addr::new(10, 77, 0, 99);
        cluster.change_address(c, address)?;
        for node in cluster.nodes() {
            write_orders(node, 10)?;
        }
        cluster.eventually(RECOVERY_MAX, "a and b know c's new address", |_| {
            knows_address(a, c, address)?;
            knows_address(b, c, address)
        })?;
        await_convergence(cluster, 30)?;
        cluster.eventually(RECOVERY_MAX, "the mesh is whole again", Cluster::assembled)?;
        ensure!(
            c.status()?.answered_by.node == id,
            "c has become somebody else"
        );
        Ok(())
    })
}

/// After a power cut, say. The seeds' names lead to the new addresses.
#[test]
fn nodes_whose_addresses_all_change_at_once_find_each_other() -> Result<()> {
    play_unstarted(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        let list = nodes[0].file("../seeds");
        let write = |addresses: &[Ipv4Addr]| {
            let lines: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            server_file(&list, &lines.join("\n"), 0o644)
        };
        let program = nodes[0].file("../seeds.sh");
        let script = format!("#!/bin/sh\ncat {}\n", list.display());
        server_file(&program, &script, 0o755)?;
        write(&nodes.map(Node::address))?;
        let mut config = cluster.config(3);
        config.seeds = vec![format!("exec:{}", program.display())];
        for node in nodes {
            node.configure(&config)?;
        }
        cluster.boot(&nodes)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_orders(cluster)?;
        let addresses = [91, 92, 93].map(|last| Ipv4Addr::new(10, 77, 0, last));
        write(&addresses)?;
        for (node, address) in nodes.iter().zip(addresses) {
            cluster.change_address(node, address)?;
        }
        for node in nodes {
            write_orders(node, 10)?;
        }
        // A member resolves its seeds once a minute.
        let what = "all know the new addresses";
        cluster.eventually(Duration::from_secs(100), what, |_| {
            for node in nodes {
                for (other, address) in nodes.iter().zip(addresses) {
                    knows_address(node, other, address)?;
                }
            }
            Ok(())
        })?;
        cluster.eventually(RECOVERY_MAX, "the mesh is whole again", Cluster::assembled)?;
        await_convergence(cluster, 30).map(drop)
    })
}

fn knows_address(node: &Node, of: &Node, address: Ipv4Addr) -> Result<()> {
    let report = node.status()?;
    let member = report
        .members
        .iter()
        .find(|member| member.name == of.name());
    let endpoints = member
        .and_then(|member| member.endpoints)
        .context("no endpoints are known")?;
    for known in [endpoints.grpc, endpoints.gossip, endpoints.postgres] {
        ensure!(
            known.ip() == IpAddr::V4(address),
            "{} still knows {known}",
            node.name()
        );
    }
    Ok(())
}
