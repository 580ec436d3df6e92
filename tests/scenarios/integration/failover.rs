//! Applications behind HAProxy while nodes fail: for how long no write succeeds, how many fail, and whether
//! every commit that was acknowledged is still there. HAProxy and PgBouncer run with the packaged examples.

mod following;
mod ports;
mod routing;
mod writers;

use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::failover::home::HomePace;
use pgaa_core::status::EnforcedFor;
use pgaa_core::time::Mono;
use pgaa_harness::balancer::{self, Pooler};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{run, server_directory, server_file};
use pgaa_harness::node::{APPLICATION, DATABASE, Node};
use pgaa_harness::process::Daemon;
use pgaa_harness::scenario::play_unstarted;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;
use writers::{POOLED, Writers};

const PGBOUNCER: &str =
    include_str!("../../../packaging/usr/share/doc/pgaa-agent/examples/pgbouncer.ini");

#[test]
fn applications_behind_haproxy_lose_no_commit_when_nodes_fail() -> Result<()> {
    while_all_write(|cluster, (members, host), writers| {
        crash(cluster, members, &writers)?;
        cut(cluster, members, &writers)?;
        lose(cluster, members, host, writers)
    })
}

#[test]
fn no_transaction_fails_when_the_home_restarts_or_leaves() -> Result<()> {
    while_all_write(|cluster, (members, _), writers| {
        restart(cluster, members, &writers)?;
        leave(cluster, members, writers)
    })
}

/// Each row takes the other nodes a tenth of a second to apply.
const SLOW_TABLE: &str = "
    create table public.slow (id int primary key);
    create function public.dawdle() returns trigger language plpgsql as 'begin perform pg_sleep(0.1); return new; end';
    create trigger dawdle before insert on public.slow for each row execute function public.dawdle();
    alter table public.slow enable replica trigger dawdle";

/// The backlog lasts longer than PgBouncer lets a client wait.
#[test]
fn the_one_writer_serves_until_its_successor_has_applied_a_backlog() -> Result<()> {
    while_all_write(|cluster, (members, _), writers| {
        members[0].application_sql(SLOW_TABLE)?;
        cluster.await_schema_on(members[0], members)?;
        members[0].order(&["config", "set", "writes.mode=home"])?;
        cluster.eventually(RECOVERY_MAX, "the home is enforced", |_| {
            for node in members {
                ensure!(node.status()?.home.enforced_for == EnforcedFor::AllRoles);
            }
            Ok(())
        })?;
        moved(cluster, members, &writers)?;
        home(members)?.application_sql(
            "do 'begin for id in 1..140 loop insert into public.slow values (id); commit; end loop; end'",
        )?;
        restart_within(RECOVERY_MAX, cluster, members, &writers)?;
        each_has_all(cluster, members, &writers.stop()?)
    })
}

/// A login takes longer than the successor waits for one answer of the home's server.
#[test]
fn a_home_whose_logins_are_slow_hands_over() -> Result<()> {
    while_all_write(|cluster, (members, _), writers| {
        let old = home(members)?;
        let new = others(members, old)[0];
        old.sql("alter system set pre_auth_delay = 2")?;
        old.sql("select pg_reload_conf()")?;
        new.order(&["home", "move", new.name()])?;
        moved(cluster, members, &writers)?;
        ensure!(home(members)?.name() == new.name());
        each_has_all(cluster, members, &writers.stop()?)
    })
}

/// How often the home dies; `KILLS` may ask for more.
const KILLS: u32 = 3;

#[test]
fn no_commit_is_lost_however_often_the_home_is_destroyed() -> Result<()> {
    let asked = std::env::var("KILLS").ok();
    let kills = asked.map_or(Ok(KILLS), |kills| kills.parse())?;
    while_all_write(|cluster, (members, _), writers| {
        for kill in 1..=kills {
            let (dead, since) = (home(members)?, writers.clocks.mono());
            let left = others(members, dead);
            if kill % 2 == 0 {
                // What it acknowledged meanwhile would be lost.
                for node in &left {
                    cluster.net.cut(dead.name(), node.name())?;
                }
                sleep(Duration::from_millis(100) * (kill % 7));
            }
            dead.kill9_postmaster()?;
            dead.kill9_agent()?;
            moved(cluster, &left, &writers)?;
            writers.tell(&format!("{kill}: {} burnt down", dead.name()), since)?;
            none_is_missing(cluster, &left, &writers.acknowledged())?;
            cluster.net.heal()?;
            replace(cluster, members, dead)?;
        }
        each_has_all(cluster, members, &writers.stop()?)
    })
}

/// A new machine takes the place of a dead one.
fn replace(cluster: &Cluster, members: &[&Node], dead: &Node) -> Result<()> {
    let left = others(members, dead);
    cluster.eventually(seconds(20), "the dead node is removed", |_| {
        left[0].order(&["node", "remove", dead.name()]).map(drop)
    })?;
    dead.replace_disk(&cluster.config(3))?;
    configure(dead)?;
    cluster.boot(&[dead])?;
    cluster.eventually(RECOVERY_MAX, "the mesh is whole again", |c| {
        c.assembled_among(members)?;
        copies(members, 2)?;
        home(members).map(drop)
    })?;
    // Until then there may be one copy only of what the dead node wrote last.
    let said = left[0].ask_within(100, &["wait", "--for=converged", "--timeout=90s"])?;
    let lacking = String::from_utf8_lossy(&said.stderr);
    ensure!(said.status.success(), "{lacking}");
    Ok(())
}

/// Applications write through HAProxy to a mesh of three in which two nodes have each commit.
fn while_all_write(
    scenario: impl FnOnce(&Cluster, (&[&Node], &Node), Writers) -> Result<()>,
) -> Result<()> {
    play_unstarted(4, |cluster| {
        let nodes: [&Node; 4] = cluster.each()?;
        // The fourth machine is that of the applications.
        let (members, host) = (&nodes[..3], nodes[3]);
        assemble(cluster, members)?;
        let _haproxy = balancer::start_haproxy(balancer::EXAMPLE, host, members)?;
        let _pgbouncer = pgbouncer(
            cluster,
            host,
            members,
            &example_for_transactions(),
            Pooler::Recent,
        )?;
        let writers = Writers::start(host)?;
        cluster.eventually(seconds(20), "all write through HAProxy", |_| {
            writers.progress(Mono(0), 200)
        })?;
        // Who has seen the majority for less waits longer before it takes over.
        sleep(HomePace::FAST.majority_min());
        scenario(cluster, (members, host), writers)
    })
}

fn assemble(cluster: &Cluster, members: &[&Node]) -> Result<()> {
    for node in members {
        node.configure_agent(&cluster.config(3))?;
        configure(node)?;
    }
    cluster.boot(members)?;
    cluster.eventually(ASSEMBLY_MAX, "three nodes are a mesh", |c| {
        c.assembled_among(members)
    })?;
    members[0].application_sql("create table public.written (id bigint primary key)")?;
    cluster.await_schema_on(members[0], members)?;
    cluster.eventually(seconds(10), "two nodes have each commit", |_| {
        copies(members, 2)
    })?;
    members[0].sql(&format!(
        "create role {POOLED} login password 'secret'; grant insert on public.written to {POOLED}"
    )).map(drop)
}

/// What an operator adds to the configuration. The restart is the harness's, as it is systemd's elsewhere.
fn configure(node: &Node) -> Result<()> {
    configure_routing(node)?;
    node.amend_agent("[durability]\ncopies = 2\n")
}

/// Opens the port for load balancers, and makes `node restart` wait for the harness.
pub fn configure_routing(node: &Node) -> Result<()> {
    let wanted = restart_wanted(node);
    let command = format!(
        "touch {0}; while [ -e {0} ]; do sleep 0.02; done",
        wanted.display()
    );
    let text = fs::read_to_string(node.config_file())?;
    let postgres = format!(
        "[postgres]\nclients = [\"10.77.0.14/31\"]\nrestart_command = [\"sh\", \"-c\", {command:?}]\n"
    );
    let text = text.replace("[postgres]\n", &postgres);
    let probes = "[network]\nprobes = \"0.0.0.0:7434\"\n";
    let text = match text.contains("[network]\n") {
        true => text.replace("[network]\n", probes),
        false => format!("{text}\n{probes}"),
    };
    server_file(&node.config_file(), &text, 0o644)
}

/// While this file exists, the agent waits for a restart of its server.
pub fn restart_wanted(node: &Node) -> PathBuf {
    node.file("run").join("restart-wanted")
}

fn copies(nodes: &[&Node], wanted: u16) -> Result<()> {
    for node in nodes {
        let report = node.status()?.durability;
        let report = report.context("nothing is said of copies")?;
        ensure!(report.copies == wanted, "{}: {report:?}", node.name());
    }
    Ok(())
}

/// The home that all of these agree on.
fn home<'a>(nodes: &[&'a Node]) -> Result<&'a Node> {
    let mut named = BTreeSet::new();
    for node in nodes {
        let report = node.status()?;
        let home = report
            .members
            .iter()
            .find(|m| Some(m.node) == report.home.mesh);
        named.insert(home.map(|member| member.name.clone()));
    }
    let found = nodes
        .iter()
        .find(|n| named == BTreeSet::from([Some(n.name().to_owned())]));
    found
        .copied()
        .with_context(|| format!("the home is {named:?}"))
}

fn others<'a>(members: &[&'a Node], than: &Node) -> Vec<&'a Node> {
    let others = members.iter().filter(|node| node.name() != than.name());
    others.copied().collect()
}

/// The packaged example, with the lines enabled that it has for a recent PgBouncer.
fn example_for_transactions() -> String {
    let lines = PGBOUNCER.split_inclusive('\n');
    String::from_iter(lines.map(|it| {
        let code = it
            .strip_prefix(';')
            .filter(|it| !it.starts_with([' ', '\n']));
        code.unwrap_or(it)
    }))
}

/// Runs a configuration like the packaged example, with a role that has a password.
fn pgbouncer(
    cluster: &Cluster,
    host: &Node,
    members: &[&Node],
    example: &str,
    pooler: Pooler,
) -> Result<Daemon> {
    let secret = format!(
        "select format('\"%s\" \"%s\"', rolname, rolpassword) from pg_authid where rolname = '{POOLED}'"
    );
    for node in members {
        cluster.eventually(seconds(20), "the role is there", |_| {
            ensure!(!node.sql(&secret)?.is_empty(), "not yet");
            Ok(())
        })?;
    }
    server_directory(&host.file("pgbouncer"), 0o755)?;
    let at = |name: &str| host.file("pgbouncer").join(name).display().to_string();
    let users = members[0].sql(&secret)?;
    server_file(Path::new(&at("userlist.txt")), &users, 0o600)?;
    for name in ["hba.conf", "root.crt"] {
        server_file(
            Path::new(&at(name)),
            &members[0].order(&["balancer", name])?,
            0o600,
        )?;
    }
    let text = example
        .replace("/etc/pgbouncer/", &at(""))
        .replace("/var/run/postgresql/pgbouncer.pid", &at("pid"))
        .replace("/var/run/postgresql", &at(""))
        .replace("/var/log/postgresql/pgbouncer.log", &at("log"));
    server_file(Path::new(&at("pgbouncer.ini")), &text, 0o644)?;
    balancer::start_service("pgbouncer", &["pgbouncer", "pgbouncer.ini"], host, pooler)
}

/// PostgreSQL on the home is killed, and comes back as systemd starts it.
fn crash(cluster: &Cluster, members: &[&Node], writers: &Writers) -> Result<()> {
    let (old, since) = (home(members)?, writers.clocks.mono());
    old.kill9_postmaster()?;
    old.start_postgres()?;
    let after = writers.clocks.mono();
    cluster.eventually(RECOVERY_MAX, "writes succeed", |c| {
        writers.progress(after, 50)?;
        c.assembled_among(members)?;
        home(members)?;
        copies(members, 2)
    })?;
    writers.tell("PostgreSQL on the home was killed", since)
}

/// The network of the home is cut, also that to the applications.
fn cut(cluster: &Cluster, members: &[&Node], writers: &Writers) -> Result<()> {
    let (old, since) = (home(members)?, writers.clocks.mono());
    cluster.net.isolate(old.name())?;
    moved(cluster, &others(members, old), writers)?;
    writers.tell("the home's network was cut", since)?;
    ensure!(
        home(&[old]).is_err(),
        "{} still calls itself the home",
        old.name()
    );
    cluster.net.heal()?;
    cluster.eventually(RECOVERY_MAX, "the mesh is whole again", |c| {
        c.assembled_among(members)?;
        copies(members, 2)
    })?;
    cluster.eventually(RECOVERY_MAX, "all agree on the home", |_| {
        let stayed = home(members)?;
        ensure!(
            stayed.name() != old.name(),
            "the home went back to {}",
            old.name()
        );
        Ok(())
    })?;
    Ok(())
}

/// Somebody else is the home, and writes succeed there.
fn moved(cluster: &Cluster, left: &[&Node], writers: &Writers) -> Result<()> {
    cluster.eventually(seconds(30), "another node is the home", |_| {
        home(left).map(drop)
    })?;
    let since = writers.clocks.mono();
    cluster.eventually(seconds(30), "writes succeed", |_| {
        writers.progress(since, 50)
    })?;
    Ok(())
}

/// PostgreSQL on the home is restarted by command.
fn restart(cluster: &Cluster, members: &[&Node], writers: &Writers) -> Result<()> {
    restart_within(seconds(20), cluster, members, writers)
}

fn restart_within(
    drain_max: Duration,
    cluster: &Cluster,
    members: &[&Node],
    writers: &Writers,
) -> Result<()> {
    let (old, since) = (home(members)?, writers.clocks.mono());
    let left = others(members, old);
    let before = takeovers(&left)?;
    std::thread::scope(|scope| {
        let command = scope.spawn(|| old.ask_within(90, &["node", "restart"]));
        let wanted = restart_wanted(old);
        cluster.eventually(drain_max, "the agent restarts PostgreSQL", |_| {
            ensure!(wanted.exists(), "not yet");
            Ok(())
        })?;
        let after = takeovers(&left)?;
        old.stop_postgres()?;
        old.start_postgres()?;
        fs::remove_file(&wanted)?;
        let said = command.join().ok().context("the command panicked")??;
        ensure!(said.status.success(), "{said:?}");
        ensure!(after > before, "the home has not moved before");
        Ok(())
    })?;
    let after = writers.clocks.mono();
    cluster.eventually(RECOVERY_MAX, "the mesh is whole again", |c| {
        writers.progress(after, 50)?;
        c.assembled_among(members)?;
        home(members)?;
        copies(members, 2)
    })?;
    writers.tell("PostgreSQL on the home was restarted", since)?;
    writers.none_failed(since)
}

/// How often these nodes have become the home. An event is recorded at once, whereas `status` waits for the next observation.
fn takeovers(nodes: &[&Node]) -> Result<usize> {
    let count = |node: &&Node| {
        let events = node.order(&["events", "-o", "json"])?;
        Ok(events.matches("\"home_taken\"").count())
    };
    nodes.iter().map(count).sum()
}

/// The home leaves the mesh.
fn leave(cluster: &Cluster, members: &[&Node], writers: Writers) -> Result<()> {
    let (old, since) = (home(members)?, writers.clocks.mono());
    old.order(&["node", "leave"])?;
    let said = old.ask_within(70, &["wait", "--for=left", "--timeout=60s"])?;
    ensure!(said.status.success(), "{said:?}");
    let left = others(members, old);
    moved(cluster, &left, &writers)?;
    writers.tell("the home has left the mesh", since)?;
    writers.none_failed(since)?;
    each_has_all(cluster, &left, &writers.stop()?)
}

/// The home reaches only the applications for a second, then it dies and never comes back. What it acknowledged in
/// that second would be lost.
fn lose(cluster: &Cluster, members: &[&Node], host: &Node, writers: Writers) -> Result<()> {
    let (dead, since) = (home(members)?, writers.clocks.mono());
    let left = others(members, dead);
    for node in &left {
        cluster.net.cut(dead.name(), node.name())?;
    }
    sleep(seconds(1));
    dead.kill9_postmaster()?;
    dead.kill9_agent()?;
    moved(cluster, &left, &writers)?;
    writers.tell("the home was cut off for a second, and killed", since)?;
    let acknowledged = writers.stop()?;
    none_is_missing(cluster, &left, &acknowledged)?;
    // The home has moved before gossip calls the node dead.
    cluster.eventually(seconds(20), "the dead node is removed", |_| {
        left[0].order(&["node", "remove", dead.name()]).map(drop)
    })?;
    let events = left[0].order(&["events"])?;
    let told = events.lines().find(|line| line.contains("last_received"));
    eprintln!(
        "{}",
        told.context("nothing is said of what the dead node had committed")?
    );
    each_has_all(cluster, &left, &acknowledged)?;
    several_hosts(members, host)
}

/// Each acknowledged commit is on all of these nodes.
fn each_has_all(cluster: &Cluster, nodes: &[&Node], acknowledged: &BTreeSet<i64>) -> Result<()> {
    cluster.eventually(seconds(60), "each of them has all commits", |_| {
        for node in nodes {
            let lacks = lacking(node, acknowledged)?.len();
            ensure!(lacks == 0, "{} lacks {lacks}", node.name());
        }
        Ok(())
    })?;
    Ok(())
}

/// Each acknowledged commit is on one of the nodes that are left.
fn none_is_missing(cluster: &Cluster, left: &[&Node], acknowledged: &BTreeSet<i64>) -> Result<()> {
    // Nothing of what the survivors have written is on its way any more.
    cluster.eventually(seconds(20), "no acknowledged commit is missing", |_| {
        let [one, other] = [
            lacking(left[0], acknowledged)?,
            lacking(left[1], acknowledged)?,
        ];
        let missing = one.intersection(&other).count();
        ensure!(
            missing == 0,
            "{missing} of {} are missing",
            acknowledged.len()
        );
        Ok(())
    })?;
    eprintln!(
        "none of {} acknowledged commits is missing",
        acknowledged.len()
    );
    Ok(())
}

fn lacking(node: &Node, acknowledged: &BTreeSet<i64>) -> Result<BTreeSet<i64>> {
    let rows = node.sql("select id from public.written")?;
    let rows: BTreeSet<i64> = rows.lines().map(str::parse).collect::<Result<_, _>>()?;
    Ok(acknowledged.difference(&rows).copied().collect())
}

/// Without HAProxy: libpq passes over the dead node.
fn several_hosts(members: &[&Node], host: &Node) -> Result<()> {
    let addresses: Vec<String> = members
        .iter()
        .map(|node| node.address().to_string())
        .collect();
    let url = format!(
        "postgresql://{APPLICATION}@{}/{DATABASE}?target_session_attrs=read-write&connect_timeout=3&sslmode=disable",
        addresses.join(",")
    );
    let mut command = host.application(host, "psql");
    run(command.args([
        "-XqAt",
        "-d",
        &url,
        "-c",
        "insert into public.written values (-1)",
    ]))
    .map(drop)
}
