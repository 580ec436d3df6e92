//! Machines with a wrong token or another cluster's name change nothing, and everybody's log
//! says what to do. Machines that attack cost a member neither memory nor its place in the mesh.

use crate::large::peak_mb;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::cluster::state::NodeState;
use pgaa_harness::attack::{self, Tally};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::{Node, NodeConfig};
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::workload::token;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;

/// An agent of a small mesh takes some 40 MB. Each connection of a stranger may add a few KiB.
const MEMORY_MB_MAX: u64 = 80;

/// How long members are watched while they are attacked.
const ATTACK_SECONDS: u32 = 20;

#[test]
fn a_wrong_token_or_cluster_name_changes_nothing() -> Result<()> {
    play_unstarted(4, |cluster| {
        let [a, b, wrong_token, wrong_name] = cluster.each()?;
        let right = cluster.config(2);
        for node in [a, b] {
            node.configure_agent(&right)?;
        }
        wrong_token.configure_agent(&NodeConfig {
            token: token(2),
            ..right.clone()
        })?;
        wrong_name.configure_agent(&NodeConfig {
            cluster: "shoe".to_owned(),
            ..right
        })?;
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "a and b are a mesh", |c| {
            c.assembled_among(&[a, b])
        })?;
        let before = a.status()?.cluster;

        cluster.boot(&[wrong_token, wrong_name])?;
        for (node, reason, remedy) in [
            (wrong_token, "token", "pgaa-agent token create"),
            (wrong_name, "cluster", "correct cluster.name"),
        ] {
            cluster.eventually(seconds(30), &format!("a wrong {reason} is named"), |_| {
                names_reason(node, a, reason, remedy)
            })?;
        }
        unchanged(cluster, [a, b])?;
        ensure!(
            a.status()?.cluster == before,
            "the cluster is not what it was"
        );
        for node in [wrong_token, wrong_name] {
            stays_outside(node)?;
        }
        Ok(())
    })
}

/// The refused node says why, in its log and in its status, and what to do; a member's log does
/// as well.
fn names_reason(node: &Node, member: &Node, reason: &str, remedy: &str) -> Result<()> {
    for log in [node.agent_log(), member.agent_log()] {
        let named =
            |line: &str| line.contains(&format!("kind=wrong_{reason}")) && line.contains(remedy);
        ensure!(
            log.lines().any(named),
            "no line of the log names the {reason} and {remedy:?}"
        );
    }
    let waiting = node.status()?.waiting_on;
    ensure!(
        waiting.iter().any(|waiting| waiting.text.contains(remedy)),
        "status doesn't say {remedy:?}: {waiting:?}"
    );
    Ok(())
}

fn unchanged(cluster: &Cluster, members: [&Node; 2]) -> Result<()> {
    cluster.assembled_among(&members)?;
    for member in members {
        let lines = member.sql("select count(*) from pg_hba_file_rules where error is not null")?;
        ensure!(lines == "0", "{}: pg_hba.conf has errors", member.name());
    }
    Ok(())
}

fn stays_outside(node: &Node) -> Result<()> {
    let report = node.status()?;
    ensure!(
        report.cluster.is_none(),
        "{} has become a member",
        node.name()
    );
    ensure!(
        report.node.state != NodeState::Ready,
        "{} is ready",
        node.name()
    );
    ensure!(!report.node.gate_open, "{} takes writes", node.name());
    Ok(())
}

#[test]
fn a_later_machine_needs_a_token_of_its_own() -> Result<()> {
    play_unstarted(4, |cluster| {
        let [a, b, late, next] = cluster.each()?;
        let config = NodeConfig {
            late_joins_h: 0,
            ..cluster.config(2)
        };
        for node in [a, b, late, next] {
            node.configure_agent(&config)?;
        }
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "a and b are a mesh", |c| {
            c.assembled_among(&[a, b])
        })?;
        cluster.boot(&[late])?;
        let refused = |node: &Node| {
            let waiting = node.status()?.waiting_on;
            let says = |words| waiting.iter().any(|waiting| waiting.text.contains(words));
            ensure!(
                says("used up") && says("pgaa-agent token create"),
                "status says {waiting:?}"
            );
            stays_outside(node)
        };
        cluster.eventually(seconds(30), "the first token is refused", |_| refused(late))?;

        let token = b.order(&["token", "create"])?.trim().to_owned();
        let with_token = NodeConfig { token, ..config };
        late.stop_agent()?;
        late.configure_agent(&with_token)?;
        late.start_agent()?;
        cluster.eventually(ASSEMBLY_MAX, "the later machine joins with its own", |c| {
            c.assembled_among(&[a, b, late])
        })?;
        next.configure_agent(&with_token)?;
        cluster.boot(&[next])?;
        cluster.eventually(seconds(30), "that was for one machine", |_| refused(next))?;
        Ok(())
    })
}

#[test]
fn strangers_cost_a_member_neither_memory_nor_heartbeats() -> Result<()> {
    play_unstarted(4, |cluster| {
        let [a, b, c, stranger] = cluster.each()?;
        let members = [a, b, c];
        for node in members {
            node.configure_agent(&cluster.config(members.len()))?;
        }
        cluster.boot(&members)?;
        cluster.eventually(ASSEMBLY_MAX, "the members are a mesh", |c| {
            c.assembled_among(&members)
        })?;
        let addresses = attack::add_addresses(stranger)?;
        let recorded = attack::record_gossip(a, 200)?;
        let message = stranger.file("message");
        attack::write_huge_message(&message)?;

        refuses_unread(stranger, a)?;
        let (tally, over) = (Tally::default(), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let attacks = [
                scope.spawn(|| attack::hold_connections(stranger, &addresses, a, &tally, &over)),
                scope.spawn(|| attack::replay(stranger, a, &recorded, &tally, &over)),
                scope.spawn(|| attack::shake_hands(stranger, a, ATTACK_SECONDS)),
                scope.spawn(|| send_huge_messages((stranger, a), &message, &tally, &over)),
            ];
            let outcome = endures(cluster, members);
            over.store(true, Ordering::Relaxed);
            for attack in attacks {
                let ended = attack.join();
                ended.map_err(|_| anyhow::anyhow!("an attack panicked"))??;
            }
            outcome
        })?;
        println!("{tally:?}; the agent took {} MB at most", peak_mb(a)?);
        ensure!(tally.held.into_inner() > 0, "no connection was held");
        cluster.assembled_among(&members)
    })
}

/// A request that makes no sense is refused for its sender: nothing of it was decoded.
fn refuses_unread(stranger: &Node, member: &Node) -> Result<()> {
    let nonsense = stranger.file("nonsense");
    std::fs::write(&nonsense, [0xff; 100])?;
    let answer = attack::request(stranger, member, "Mesh/Exchange", &nonsense)?;
    // UNAUTHENTICATED, and not INTERNAL or INVALID_ARGUMENT.
    ensure!(
        answer.contains("grpc-status: 16"),
        "the answer is {answer:?}"
    );
    Ok(())
}

fn send_huge_messages(
    (from, to): (&Node, &Node),
    message: &Path,
    tally: &Tally,
    over: &AtomicBool,
) -> Result<()> {
    while !over.load(Ordering::Relaxed) {
        for method in ["Mesh/Exchange", "Pairing/Introduce"] {
            attack::request(from, to, method, message)?;
            tally.messages.fetch_add(1, Ordering::Relaxed);
        }
    }
    Ok(())
}

/// While `a` is attacked nobody misses anybody, and a member whose agent starts again is let in.
fn endures(cluster: &Cluster, members: [&Node; 3]) -> Result<()> {
    let [a, _, c] = members;
    let missed = || -> Vec<usize> { members.map(times_missed).to_vec() };
    let before = missed();
    for _ in 0..ATTACK_SECONDS {
        sleep(seconds(1));
        for member in members {
            heartbeats_arrive(member)?;
        }
        let peak = peak_mb(a)?;
        ensure!(peak < MEMORY_MB_MAX, "the agent took {peak} MB");
    }
    ensure!(missed() == before, "gossip has held a member for down");
    c.kill9_agent()?;
    c.start_agent()?;
    cluster.eventually(
        RECOVERY_MAX,
        "the restarted agent is a member again",
        |cluster| cluster.assembled_among(&members),
    )?;
    Ok(())
}

/// How often this agent has held another for down.
fn times_missed(node: &Node) -> usize {
    node.agent_log().matches("does not answer at").count()
}

fn heartbeats_arrive(node: &Node) -> Result<()> {
    let late = node.sql(
        "select count(*) from pgaa.heartbeat \
          where received_at < clock_timestamp() - interval '5 s'",
    )?;
    ensure!(
        late == "0",
        "{} misses heartbeats of {late} nodes",
        node.name()
    );
    let heard = node.sql("select count(received_at) from pgaa.heartbeat where node not in (select node from pgaa.local)")?;
    ensure!(
        heard == "2",
        "{} has heartbeats of {heard} peers",
        node.name()
    );
    Ok(())
}
