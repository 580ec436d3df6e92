//! An agent doesn't run beside a release before the previous one, and both ways that it names work.

use super::{
    FIRST_RELEASE, await_converged, await_health, await_modules, install, install_current,
    own_schema, refuses_to_start, set_up, start_upgraded, stop_all, upgrade_running,
};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::release;
use pgaa_harness::scenario::play_unstarted;

/// 0.5.0, the last release that is too old.
const OUTDATED: &str = "d4a53dc";

const WAYS: [&str; 2] = ["upgrade to 0.6.0 first", "stop all nodes"];

const SCHEMA: &str = "create table public.note (id int primary key)";
const NOTES: &str = "select id from public.note order by 1";

/// Boots these nodes of a release, with the table `note`.
fn boot(cluster: &Cluster, nodes: &[&Node], release: &str) -> Result<()> {
    for node in nodes {
        set_up(cluster, node, release, nodes.len())?;
    }
    cluster.boot(nodes)?;
    await_mesh(cluster, nodes)?;
    if release == FIRST_RELEASE {
        for node in nodes {
            node.sql("create role app login; alter database shop owner to app")?;
            node.application_sql(SCHEMA)?;
        }
    } else {
        nodes[0].application_sql(SCHEMA)?;
    }
    let is_replicated = |node: &&Node| {
        ensure!(node.status()?.tables.replicated == ["public.note"]);
        Ok(())
    };
    cluster
        .eventually(ASSEMBLY_MAX, "the table is replicated", |_| {
            nodes.iter().try_for_each(is_replicated)
        })
        .map(drop)
}

fn await_mesh(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    cluster
        .eventually(ASSEMBLY_MAX, "they are a mesh", |it| {
            it.assembled_among(nodes)
        })
        .map(drop)
}

/// `a` gets the current agent, which changes nothing. The notes 1 and 2 replicate without it.
fn is_refused(cluster: &Cluster, all @ [a, b]: [&Node; 2]) -> Result<()> {
    install_current(a)?;
    a.stop_agent()?;
    let before = own_schema(a)?;
    refuses_to_start(cluster, a, &[WAYS[0], WAYS[1], "running on b"])?;
    ensure!(own_schema(a)? == before, "the database was changed");
    a.application_sql("insert into note values (1)")?;
    b.application_sql("insert into note values (2)")?;
    await_answer(cluster, &all, NOTES, "1 2")
}

/// The last note is 3, in a new column.
fn works(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    await_modules(cluster, nodes)?;
    await_health(cluster, nodes)?;
    nodes[0]
        .application_sql("alter table note add body text; insert into note values (3, 'new')")?;
    await_answer(cluster, nodes, "table note order by 1", "1| 2| 3|new")
}

#[test]
fn a_refused_node_takes_its_old_agent_again_and_upgrades_through_the_previous_release() -> Result<()>
{
    play_unstarted(2, |cluster| {
        let all @ [a, _] = cluster.each()?;
        boot(cluster, &all, OUTDATED)?;
        is_refused(cluster, all)?;
        install(a, OUTDATED)?;
        a.start_agent()?;
        await_health(cluster, &all)?;

        for node in all {
            install(node, release::newest()?)?;
            node.stop_agent()?;
            node.start_agent()?;
            await_converged(node)?;
        }
        // The servers still run the old module.
        install_current(a)?;
        a.stop_agent()?;
        refuses_to_start(cluster, a, &WAYS)?;
        install(a, release::newest()?)?;
        a.start_agent()?;
        restart_servers(cluster, &all)?;

        for node in all {
            upgrade_running(node)?;
            await_converged(node)?;
        }
        restart_servers(cluster, &all)?;
        works(cluster, &all)
    })
}

/// What `cluster restart` does on machines.
fn restart_servers(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    for node in nodes {
        cluster.eventually(RECOVERY_MAX, "status asks for a restart", |_| {
            node.tells("restart_pending", "shared_preload_libraries")
        })?;
        node.stop_postgres()?;
        node.start_postgres()?;
        cluster.await_assembly(RECOVERY_MAX)?;
    }
    await_health(cluster, nodes)
}

fn is_refused_and_upgrades_stopped(release: &str) -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        boot(cluster, &all, release)?;
        is_refused(cluster, all)?;
        stop_all(&[b])?;
        a.stop_postgres()?;
        start_upgraded(cluster, &all)?;
        works(cluster, &all)
    })
}

#[test]
fn a_refused_mesh_of_d4a53dc_upgrades_with_all_nodes_stopped() -> Result<()> {
    is_refused_and_upgrades_stopped(OUTDATED)
}

#[test]
fn a_refused_mesh_of_9a1ae08_upgrades_with_all_nodes_stopped() -> Result<()> {
    is_refused_and_upgrades_stopped(FIRST_RELEASE)
}

fn await_upgrade_pending(cluster: &Cluster, nodes: &[&Node], outdated: &Node) -> Result<()> {
    let name = format!("agent of {}", outdated.name());
    let reports = |node: &&Node| {
        let mut words = [WAYS[0], WAYS[1], &name].into_iter();
        words.try_for_each(|it| node.tells("upgrade_pending", it))
    };
    cluster
        .eventually(RECOVERY_MAX, "status names the old agent", |_| {
            nodes.iter().try_for_each(reports)
        })
        .map(drop)
}

#[test]
fn a_member_that_returns_with_d4a53dc_is_reported_and_loses_no_row() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        boot(cluster, &all, OUTDATED)?;
        stop_all(&all)?;
        start_upgraded(cluster, &[a, b])?;
        await_modules(cluster, &[a, b])?;
        cluster.boot(&[c])?;
        await_upgrade_pending(cluster, &[a, b], c)?;
        // An upgraded agent still starts.
        b.stop_agent()?;
        b.start_agent()?;
        await_upgrade_pending(cluster, &[b], c)?;
        a.sql("insert into note values (1)")?;
        c.sql("insert into note values (2)")?;
        await_admin_answer(cluster, &[b], NOTES, "1 2")?;
        stop_all(&[c])?;
        start_upgraded(cluster, &[c])?;
        works(cluster, &all)
    })
}

#[test]
fn a_new_machine_with_d4a53dc_is_reported_and_joins_when_it_is_upgraded() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        a.configure_agent(&cluster.config(1))?;
        cluster.boot(&[a])?;
        await_mesh(cluster, &[a])?;
        a.application_sql(&format!("{SCHEMA}; insert into note values (1), (2)"))?;
        set_up(cluster, b, OUTDATED, 1)?;
        cluster.boot(&[b])?;
        await_upgrade_pending(cluster, &[a], b)?;
        ensure!(b.sql(NOTES).is_err(), "the old agent has copied rows");
        stop_all(&[b])?;
        start_upgraded(cluster, &[b])?;
        works(cluster, &all)
    })
}
