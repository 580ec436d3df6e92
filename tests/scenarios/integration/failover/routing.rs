//! The packaged HAProxy finds a server that takes writes, whatever else is wrong.

use super::{home, moved, others, while_all_write};
use crate::home::await_home;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::command::{as_server_in, clean, run};
use pgaa_harness::node::Node;
use pgaa_harness::process::Daemon;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use std::thread::sleep;

#[test]
fn the_last_node_gets_the_writes_without_a_majority() -> Result<()> {
    while_all_write(|cluster, (members, _), writers| {
        members[..2].iter().try_for_each(|it| it.kill9_all())?;
        let since = writers.clocks.mono();
        cluster
            .eventually(seconds(60), "writes succeed", |_| {
                writers.progress(since, 50)
            })
            .map(drop)
    })
}

#[test]
fn one_writer_stays_during_a_migration_and_moves_when_its_agent_is_stopped() -> Result<()> {
    while_all_write(|cluster, (members, _), writers| {
        members[0].order(&["config", "set", "writes.mode=home"])?;
        let first = await_home(cluster, members)?;
        first.application_sql("create table numbered (id serial primary key)")?;
        let migration = Session::open(first)?;
        migration.query("begin; drop table numbered")?;
        // Longer than the interval at which the agent reads the catalog.
        for _ in 0..20 {
            sleep(seconds(1));
            ensure!(first.status()?.node.postgres_error.is_none());
        }
        migration.query("commit")?;
        ensure!(home(members)?.name() == first.name());

        // As VACUUM FULL does.
        let maintenance = Session::open_as_admin(first)?;
        maintenance.query("begin; lock pgaa.heartbeat")?;
        for _ in 0..15 {
            sleep(seconds(1));
            ensure!(home(members)?.name() == first.name());
        }
        first.tells("observation_blocked", "PostgreSQL commits")?;
        maintenance.query("commit")?;

        first.kill9_agent()?;
        let rest = others(members, first);
        await_home(cluster, &rest)?;
        moved(cluster, &rest, &writers)
    })
}

#[test]
fn the_home_stays_routed_while_its_agent_is_slow_to_apply_new_settings() -> Result<()> {
    const POINT: &str = "before_first_observation";
    while_all_write(|cluster, (members, host), writers| {
        members[0].order(&["config", "set", "writes.mode=home"])?;
        let first = await_home(cluster, members)?;
        let other = others(members, first)[0];
        cluster.eventually(seconds(60), "HAProxy has found the home", |_| {
            Session::open(host)?
                .query("create table if not exists routed (id int)")
                .map(drop)
        })?;
        // HAProxy ends it if the home fails two checks.
        let session = Session::open(host)?;
        first.hold(POINT)?;
        std::thread::scope(|scope| {
            let change =
                scope.spawn(|| other.ask_within(120, &["config", "set", "network.drain_s=6"]));
            let stays_routed = || {
                cluster.eventually(seconds(60), "its agent restarts", |_| {
                    first.is_held(POINT).then_some(()).context("not yet")
                })?;
                // Longer than a report is valid.
                (0..13).try_for_each(|_| {
                    sleep(seconds(1));
                    session.query("insert into routed values (1)").map(drop)
                })
            };
            stays_routed().and(first.let_go(POINT))?;
            let answer = change.join().ok().context("panicked")??;
            ensure!(answer.status.success(), "{answer:?}");
            Ok(())
        })?;
        let since = writers.clocks.mono();
        cluster.eventually(seconds(60), "writes succeed", |_| {
            writers.progress(since, 50)
        })?;
        session.query("insert into routed values (2)").map(drop)
    })
}

#[test]
fn the_proxy_of_compose_admits_only_the_nodes_clients() -> Result<()> {
    const IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/oci");
    play_unstarted(4, |cluster| {
        let [server, host, insider, outsider] = cluster.each()?;
        server.configure_agent(&cluster.config(1))?;
        server.amend_agent("[network]\nprobes = \"0.0.0.0:7434\"\n")?;
        cluster.boot(&[server])?;
        cluster.eventually(ASSEMBLY_MAX, "it is ready", |it| {
            it.assembled_among(&[server])
        })?;
        let text = std::fs::read_to_string(format!("{IMAGE}/haproxy.cfg"))?;
        let address = format!("{}:5432", server.address());
        let hosts = ["db1:5432", "db2:5432", "db3:5432"];
        let file = host.file("haproxy.cfg");
        std::fs::write(
            &file,
            hosts
                .iter()
                .fold(text, |text, it| text.replace(it, &address)),
        )?;
        let answers = |client: &Node, port| {
            let mut command = as_server_in(client.namespace(), "pg_isready");
            run(command.args(["-t30", "-h", &host.address().to_string(), "-p", port])).map(drop)
        };
        let listed = format!("192.0.2.0/24, {}/32", insider.address());
        for clients in [None, Some(listed)] {
            let mut command = clean("ip");
            command.args(["netns", "exec", host.namespace(), "setsid"]);
            command.arg(format!("{IMAGE}/docker-entrypoint.sh"));
            command.args(["haproxy", "-db", "-f"]).arg(&file);
            command.envs(clients.iter().map(|it| ("PGAA_POSTGRES__CLIENTS", it)));
            let proxy = Daemon::spawn("haproxy", &mut command, &host.file("haproxy.log"))?;
            for port in ["5432", "5433"] {
                cluster.eventually(seconds(60), "a client is admitted", |_| {
                    answers(insider, port)
                })?;
                ensure!(
                    answers(outsider, port).is_ok() == clients.is_none(),
                    "{clients:?}, {port}"
                );
            }
            proxy.kill9()?;
        }
        Ok(())
    })
}
