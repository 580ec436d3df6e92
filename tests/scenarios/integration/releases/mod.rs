//! A mesh that a released agent has made is upgraded node by node, while applications write.

mod collisions;
mod formats;
mod neglected;
mod reindexed;
mod shop;
mod stuck;

use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::finding::Health;
use pgaa_harness::cluster::{Cluster, built_agent};
use pgaa_harness::command::{server_directory, server_file};
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::node::Node;
use pgaa_harness::release;
use pgaa_harness::scenario::play_unstarted;
use std::collections::BTreeSet;
use std::fs;

/// It replicates no schema changes and roles, and its sequences are stepped.
const FIRST_RELEASE: &str = "9a1ae08";

const RATE: Rate = Rate::PerSecond(20);

#[test]
fn a_mesh_of_the_newest_release_upgrades_under_load() -> Result<()> {
    upgrade_from(release::newest()?)
}

#[test]
fn meshes_of_older_releases_upgrade_under_load() -> Result<()> {
    match std::env::var("UPGRADE_FROM") {
        Ok(release) => upgrade_from(&release),
        Err(_) => release::commits().rev().skip(1).try_for_each(upgrade_from),
    }
}

fn upgrade_from(release: &str) -> Result<()> {
    let copies = if release == release::newest()? {
        "[durability]\ncopies = 2\n"
    } else {
        ""
    };
    play_unstarted(4, |cluster| {
        let all @ [a, b, c, d] = cluster.each()?;
        let members = [a, b, c];
        for node in members {
            set_up(cluster, node, release, 3)?;
            keep_backups(node, a)?;
            node.amend_agent(copies)?;
        }
        cluster.boot(&members)?;
        cluster.eventually(ASSEMBLY_MAX, "the release forms a mesh", |c| {
            c.assembled_among(&members)
        })?;
        shop::create(cluster, &members, release)?;
        let stored = shop::store(cluster, members)?;
        let mut loads: [Load; 4] = Default::default();
        for (node, load) in members.into_iter().zip(&mut loads) {
            load.repeat(node, shop::SALE, RATE)?;
        }
        upgrade_members(cluster, members, release)?;
        // Applications leave a node for its restart, and go on writing to the others.
        for (node, load) in members.into_iter().zip(&mut loads) {
            std::mem::take(load).stop()?;
            load_module(cluster, node)?;
            await_converged(node)?;
            load.repeat(node, shop::SALE, RATE)?;
        }
        await_health(cluster, &members)?;
        b.application_sql(
            "alter table public.sales add currency text not null default 'EUR';
             alter table public.sales alter id type bigint;
             alter sequence public.sales_id_seq as bigint;
             insert into public.versions values (2)",
        )?;
        let mut config = cluster.config(3);
        config.token.clone_from(&stored.token);
        d.configure_agent(&config)?;
        keep_backups(d, a)?;
        d.amend_agent(copies)?;
        cluster.boot(&[d])?;
        cluster.await_assembly(seconds(180))?;
        loads[3].repeat(d, shop::SALE, RATE)?;
        stored.is_intact(members)?;
        loads.into_iter().try_for_each(Load::stop)?;
        shop::has_all_rows(cluster, &all)?;
        await_health(cluster, &all)?;
        let verified = a.ask_within(120, &["verify", "prices", "sales"])?;
        ensure!(verified.status.success(), "{verified:?}");
        members.iter().try_for_each(|node| has_schema_of(node, d))
    })
}

/// Gives a node the agent of a release, and a configuration in the words of that release.
fn set_up(cluster: &Cluster, node: &Node, release: &str, founders: usize) -> Result<()> {
    release::install(node, &release::built(release)?.join("pgaa-agent"))?;
    node.configure_agent(&cluster.config(founders))?;
    if release == FIRST_RELEASE {
        let text = fs::read_to_string(node.config_file())?
            .replace("bootstrap_expect", "expect")
            .replace("late_joins_h = 24\n", "")
            .replace("owner = \"app\"\n", "");
        server_file(&node.config_file(), &text, 0o644)?;
    }
    Ok(())
}

fn keep_backups(node: &Node, owner: &Node) -> Result<()> {
    let repository = owner.file("repository");
    if !repository.exists() {
        server_directory(&repository, 0o700)?;
    }
    node.amend_agent(&format!(
        "[slots]\nreserve_percent = 2\n[backup]\nrepository = \"posix\"\npath = {repository:?}\n\
         exclude_nodes = [\"b\", \"c\", \"d\"]\n"
    ))
}

/// The first upgrade finds a queued row, and is killed half-way.
fn upgrade_members(
    cluster: &Cluster,
    members @ [a, b, c]: [&Node; 3],
    release: &str,
) -> Result<()> {
    b.stop_agent()?;
    shop::queue_row(cluster, a, c)?;
    a.hold("migrated")?;
    upgrade(a)?;
    b.start_agent()?;
    cluster.eventually(seconds(30), "a is migrating", |_| {
        ensure!(a.is_held("migrated"));
        Ok(())
    })?;
    a.kill9_agent()?;
    a.let_go("migrated")?;
    a.start_agent()?;
    await_converged(a)?;
    // The older agents can't compare small tables in batches. It would not succeed if they were left out.
    let verified = a.ask_within(120, &["verify", "taxes"])?;
    ensure!(verified.status.success(), "{verified:?}");
    if release == FIRST_RELEASE {
        a.tells("upgrade_pending", "upgraded on")?;
        a.refuses(
            "create table public.early (id int primary key)",
            "Upgrade pgaa-agent",
        )?;
    } else {
        a.application_sql("create table public.early (id int primary key)")?;
        cluster.await_schema_on(a, &members)?;
    }
    for node in [b, c] {
        upgrade(node)?;
        await_converged(node)?;
    }
    await_health_except(cluster, &members, &["restart_pending", "inserts_only"])
}

/// An upgraded node asks for a restart. After it, the tables of the release have the triggers of today.
fn load_module(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster.eventually(seconds(30), "status asks for a restart", |_| {
        node.tells("restart_pending", "shared_preload_libraries")
    })?;
    let version = include_str!("../../../../agent/module/VERSION").trim();
    let loaded = &format!(
        "select count(*) from pg_settings where name = 'pgaa.module_version' and setting = '{version}'"
    );
    ensure!(node.sql(loaded)? == "0", "PostgreSQL was restarted unasked");
    node.stop_postgres()?;
    node.start_postgres()?;
    cluster
        .eventually(RECOVERY_MAX, "the module protects all tables", |_| {
            ensure!(node.sql(loaded)? == "1");
            ensure!(node.sql("select pgaa.unprotected_tables()")?.is_empty());
            Ok(())
        })
        .map(drop)
}

/// What the package does.
pub fn upgrade(node: &Node) -> Result<()> {
    release::install(node, &built_agent()?)?;
    node.stop_agent()?;
    node.start_agent()
}

fn await_converged(node: &Node) -> Result<()> {
    let waited = node.ask_within(100, &["wait", "--for=converged", "--timeout=90s"])?;
    ensure!(waited.status.success(), "{}: {waited:?}", node.name());
    Ok(())
}

fn await_health(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    await_health_except(cluster, nodes, &[])
}

fn await_health_except(cluster: &Cluster, nodes: &[&Node], codes: &[&str]) -> Result<()> {
    cluster
        .eventually(RECOVERY_MAX, "no node reports a problem", |cluster| {
            for node in nodes {
                let mut problems = node.status()?.findings;
                // The machine that runs the tests may have no time source.
                problems.retain(|f| f.severity != Health::Ok && !f.code.starts_with("clock"));
                problems.retain(|f| !codes.contains(&f.code.as_str()));
                ensure!(problems.is_empty(), "{}: {problems:?}", node.name());
            }
            cluster.assembled_among(nodes)
        })
        .map(drop)
}

fn own_schema(node: &Node) -> Result<BTreeSet<String>> {
    let text = node.sql(include_str!("own_schema.sql"))?;
    Ok(text.lines().map(str::to_owned).collect())
}

fn has_schema_of(upgraded: &Node, fresh: &Node) -> Result<()> {
    let (found, expected) = (own_schema(upgraded)?, own_schema(fresh)?);
    let different: Vec<_> = found.symmetric_difference(&expected).collect();
    ensure!(different.is_empty(), "{}: {different:#?}", upgraded.name());
    Ok(())
}
