//! Networks that carry TCP, but lose gossip's datagrams.

use crate::config::await_problems;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::cluster::reachability::Reach;
use pgaa_harness::command::call;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

fn drop_incoming(node: &Node, condition: &str) -> Result<()> {
    let rules = format!(
        "add table inet gossip; add chain inet gossip input {{ type filter hook input priority 0; }}; \
         flush chain inet gossip input; add rule inet gossip input {condition} drop"
    );
    call("ip", &["netns", "exec", node.namespace(), "nft", &rules]).map(drop)
}

#[test]
fn a_mesh_forms_without_udp_and_recovers_from_a_stale_flow() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        drop_incoming(b, "udp dport 7432")?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.eventually(seconds(90), "blocked UDP is reported", |_| {
            b.tells("gossip_blocked", a.name())
        })?;
        for node in [a, b] {
            let members = node.status()?.members;
            ensure!(
                members.iter().all(|it| it.local || it.reach == Reach::Up),
                "{members:?}"
            );
        }
        // As with a stale NAT entry, only the flow from the first source port is lost.
        drop_incoming(b, "udp sport 7432")?;
        await_problems(cluster, &[a, b], &[])
    })
}
