//! Expelling a machine whose files somebody else has: the CA's key, certificates, gossip keys.

use crate::keys::ring;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_base::clock::Clocks;
use pgaa_base::trust::credentials::TlsFiles;
use pgaa_base::trust::{Authority, Credentials};
use pgaa_core::ids::NodeId;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{clean, run};
use pgaa_harness::node::{DATABASE, Node};
use pgaa_harness::process::Daemon;
use pgaa_harness::scenario::{play, play_unstarted};
use pgaa_harness::workload::{create_orders, hold_orders, write_orders};
use std::process::Command;

/// Somebody on a machine, with a certificate that its CA key has signed.
struct Thief<'a> {
    machine: &'a Node,
    files: TlsFiles,
}

impl<'a> Thief<'a> {
    /// Makes a certificate in the name of `node`.
    fn new(machine: &'a Node, node: NodeId) -> Result<Thief<'a>> {
        let cluster = machine.status()?.cluster.context("it is no member")?.id;
        let authority = Authority::load(&machine.file("state"))?;
        let authority = authority.context("it doesn't hold the CA's key")?;
        let (place, clocks) = (machine.file(&format!("stolen-{node}")), Clocks::start());
        let own = Credentials::open(&place, node, clocks)?;
        let certificate = authority.issue(&own.csr()?, cluster, node, clocks.wall())?;
        own.install(cluster, certificate, vec![authority.ca_der().clone()])?;
        let files = TlsFiles::below(&place);
        Ok(Thief { machine, files })
    }

    fn session(&self, victim: &Node, statement: &str) -> Command {
        let place = format!(
            "hostaddr={} port=5432 dbname={DATABASE} user=pgaa_mesh sslmode=require sslcert={} sslkey={}",
            victim.address(),
            self.files.certificate.display(),
            self.files.key.display()
        );
        let mut command = clean("ip");
        command.args(["netns", "exec", self.machine.namespace(), "psql"]);
        command.args(["-XqAt", &place, "-c", statement]);
        command
            .env("PGCONNECT_TIMEOUT", "5")
            .env("PGAPPNAME", "thief");
        command
    }

    /// Logs in to PostgreSQL.
    fn logs_in(&self, victim: &Node) -> Result<()> {
        run(&mut self.session(victim, "select 1")).map(drop)
    }

    /// The code with which an agent answers: 0 is yes, 16 is for strangers.
    fn asks(&self, victim: &Node) -> Result<String> {
        let message = self.machine.file("empty");
        std::fs::write(&message, [0; 5])?;
        let mut command = clean("ip");
        command.args(["netns", "exec", self.machine.namespace(), "curl", "--http2"]);
        command.args(["--silent", "--insecure", "--max-time", "5", "--cert"]);
        command
            .arg(&self.files.certificate)
            .arg("--key")
            .arg(&self.files.key);
        command.args([
            "--header",
            "Content-Type: application/grpc",
            "--header",
            "TE: trailers",
        ]);
        command.args([
            "--output",
            "/dev/null",
            "--dump-header",
            "-",
            "--data-binary",
        ]);
        command.arg(format!("@{}", message.display()));
        command.arg(format!(
            "https://{}:7432/pgaa.v1.Mesh/Ping",
            victim.address()
        ));
        let answer = run(&mut command)?;
        let code = answer
            .lines()
            .find_map(|line| line.strip_prefix("grpc-status: "));
        ensure!(!answer.is_empty(), "no answer of an agent");
        // What was answered comes before its code.
        Ok(code.unwrap_or("0").trim().to_owned())
    }

    fn is_out(&self, victims: &[&Node]) -> Result<()> {
        for victim in victims {
            let name = victim.name();
            ensure!(self.logs_in(victim).is_err(), "it logs in to {name}");
            let code = self.asks(victim)?;
            ensure!(code == "16", "the agent of {name} answers {code}");
        }
        Ok(())
    }
}

fn id_of(node: &Node) -> Result<NodeId> {
    Ok(node.status()?.answered_by.node)
}

/// Do the two have a gossip key in common?
fn share_a_key(one: &Node, other: &Node) -> Result<bool> {
    let (one, other) = (ring(one)?, ring(other)?);
    let shared = one
        .keys()
        .any(|key| other.keys().any(|its| its.secret() == key.secret()));
    Ok(shared)
}

/// What two members write at the same moment is on all of them.
fn write_and_await(cluster: &Cluster, nodes: &[&Node], rows: usize) -> Result<()> {
    for node in &nodes[..2] {
        write_orders(node, 10)?;
    }
    let all_have = |_: &Cluster| nodes.iter().try_for_each(|node| hold_orders(node, rows));
    let took = cluster.eventually(seconds(30), "all have all rows", all_have)?;
    println!("{rows} rows were everywhere after {took:?}");
    Ok(())
}

#[test]
fn an_expelled_machine_with_all_of_its_files_can_do_nothing() -> Result<()> {
    play(5, |cluster| {
        let [a, b, c, away, e] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_orders(cluster)?;
        write_and_await(cluster, &[a, b, c, away, e], 20)?;
        cluster.eventually(seconds(30), "c holds the CA's key", |_| {
            let held = Authority::load(&c.file("state"))?;
            held.context("not yet").map(drop)
        })?;
        let as_member = Thief::new(c, id_of(b)?)?;
        let as_stranger = Thief::new(c, "5b0c2a6e-0000-4000-8000-000000000001".parse()?)?;
        as_member.logs_in(a)?;
        ensure!(
            as_stranger.asks(a)? == "0",
            "until then its key opens the agents"
        );
        let open = Daemon::spawn(
            "psql",
            &mut as_member.session(a, "select pg_sleep(600)"),
            &c.file("thief.log"),
        )?;
        away.kill9_agent()?;
        away.kill9_postmaster()?;

        let said = a.order(&["node", "remove", "c", "--compromised"])?;
        ensure!(said.contains("new keys"), "{said}");
        cluster.eventually(seconds(10), "c is out", |_| {
            as_member.is_out(&[a, b, e])?;
            as_stranger.is_out(&[a, b, e])
        })?;
        write_and_await(cluster, &[a, b, e], 40)?;
        cluster.eventually(RECOVERY_MAX, "its open session is over", |_| {
            let open = "select count(*) from pg_stat_activity where application_name = 'thief'";
            ensure!(a.sql(open)? == "0", "it is still there");
            Ok(())
        })?;
        drop(open);
        write_and_await(cluster, &[b, e, a], 60)?;
        for node in [a, b, e] {
            ensure!(
                !share_a_key(node, c)?,
                "{} gossips with old keys",
                node.name()
            );
        }

        // It was away, and the others know it by its own key.
        away.start_postgres()?;
        away.start_agent()?;
        let members = [a, b, e, away];
        cluster.eventually(RECOVERY_MAX, "the one that was away is back", |cluster| {
            cluster.assembled_among(&members)
        })?;
        write_and_await(cluster, &members, 80)?;
        as_member.is_out(&members)?;
        as_stranger.is_out(&members)
    })
}

/// Waits until these members refuse what the removed node's CA key has signed.
fn await_new_keys(cluster: &Cluster, removed: &Node, old: &Thief, members: &[&Node]) -> Result<()> {
    let has_rotated = |_: &Cluster| {
        for member in members {
            ensure!(!share_a_key(member, removed)?, "{}", member.name());
        }
        old.is_out(members)
    };
    cluster
        .eventually(RECOVERY_MAX, "the members have new keys", has_rotated)
        .map(drop)
}

#[test]
fn each_removal_ends_the_nodes_keys_and_keeps_the_root_and_the_token() -> Result<()> {
    play_unstarted(6, |cluster| {
        let all @ [a, b, away, leaving, dead, new] = cluster.each()?;
        all.iter()
            .try_for_each(|node| node.configure_agent(&cluster.config(5)))?;
        cluster.boot(&all[..5])?;
        cluster.eventually(ASSEMBLY_MAX, "five nodes are a mesh", |it| {
            it.assembled_among(&all[..5])?;
            Thief::new(leaving, id_of(b)?).map(drop)
        })?;
        let root = || {
            let printed = a.order(&["connection"])?;
            let start = printed.find("-----BEGIN").context("no certificate")?;
            anyhow::Ok(printed[start..].to_owned())
        };
        let (first_root, old) = (root()?, Thief::new(leaving, id_of(b)?)?);
        old.logs_in(a)?;

        away.stop_agent()?;
        leaving.order(&["node", "leave", "--force"])?;
        await_new_keys(cluster, leaving, &old, &[a, b, dead])?;

        a.order(&["cluster", "rotate-keys", "--routine"])?;
        away.start_agent()?;
        cluster.eventually(RECOVERY_MAX, "it has missed two rotations", |it| {
            it.assembled_among(&[a, b, away, dead])?;
            ensure!(share_a_key(away, a)? && share_a_key(dead, a)?);
            Thief::new(dead, id_of(b)?)?.logs_in(a)
        })?;

        let old = Thief::new(dead, id_of(b)?)?;
        dead.kill9_agent()?;
        cluster.eventually(RECOVERY_MAX, "it is removed", |_| {
            b.order(&["node", "remove", dead.name()]).map(drop)
        })?;
        await_new_keys(cluster, dead, &old, &[a, b, away])?;
        dead.start_agent()?;
        cluster.eventually(RECOVERY_MAX, "it learns of its removal", |_| {
            // It has left if a member has called it, and otherwise the members refuse its calls.
            dead.tells("not_ready", "has left")
                .or_else(|_| dead.tells("cluster_split", "was removed"))?;
            ensure!(Authority::load(&dead.file("state"))?.is_none());
            Ok(())
        })?;
        ensure!(!share_a_key(dead, a)? && root()? == first_root);
        ensure!(!away.order(&["token", "list"])?.contains("revoked"));
        cluster.boot(&[new])?;
        cluster
            .eventually(RECOVERY_MAX, "the first token still admits", |it| {
                it.assembled_among(&[a, b, away, new])
            })
            .map(drop)
    })
}
