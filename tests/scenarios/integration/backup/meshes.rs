//! Several meshes with one repository, and new machines that restore one of them.

use super::loss::{await_window, restored_notes, start, time};
use super::{BACKUP_MAX, covered, posix, report, shared};
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::finding::Health;
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{output, run, server_directory};
use pgaa_harness::node::{Node, NodeConfig};
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::workload::token;

/// Configures nodes as a mesh of their own, with the shared repository.
fn configure(cluster: &Cluster, nodes: &[&Node], secret: u8, more: &str) -> Result<()> {
    server_directory(&shared(nodes[0]), 0o750)?;
    for node in nodes {
        node.configure_agent(&NodeConfig {
            token: token(secret),
            seeds: nodes.iter().map(|it| it.address().to_string()).collect(),
            ..cluster.config(nodes.len())
        })?;
        node.amend_agent(&format!(
            "[slots]\nreserve_percent = 2\n{}{more}",
            posix(&shared(node))
        ))?;
    }
    Ok(())
}

/// Boots a mesh of one, and backs up what these statements create.
fn boot_alone(cluster: &Cluster, node: &Node, secret: u8, statements: &str) -> Result<String> {
    configure(cluster, &[node], secret, "keep_full = 1\n")?;
    cluster.boot(&[node])?;
    cluster.eventually(ASSEMBLY_MAX, "it is ready", |it| {
        it.assembled_among(&[node])
    })?;
    node.application_sql(statements)?;
    cluster.eventually(BACKUP_MAX, "it has a backup", |_| covered(node))?;
    await_window(cluster, node)?;
    Ok(node.status()?.cluster.context("no cluster")?.id.to_string())
}

#[test]
fn a_mesh_neither_uses_nor_expires_the_backups_of_another() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        let lost = boot_alone(cluster, a, 1, "create table note as select 1 as id")?;
        let moment = time(await_window(cluster, a)?)?;
        a.stop_agent()?;
        a.stop_postgres()?;
        let new = boot_alone(cluster, b, 2, "create table note as select 2 as id")?;
        let findings = b.status()?.findings;
        let found = findings
            .iter()
            .find(|it| it.code == "backup_other_mesh")
            .context("no finding")?;
        ensure!(
            found.severity == Health::Degraded
                && found
                    .command
                    .contains(&format!("cluster restore --mesh {lost}"))
        );

        let before = report(b)?.last;
        b.order(&["backup", "run", "full"])?;
        cluster.eventually(BACKUP_MAX, "the retention has run", |_| {
            ensure!(report(b)?.last != before);
            Ok(())
        })?;
        let refused = format!("{:?}", restored_notes(b, &["--target-time", &moment]));
        ensure!(
            refused.contains("--mesh") && refused.contains(&lost),
            "{refused}"
        );
        ensure!(restored_notes(b, &["--mesh", &lost[..8]])?.0 == "1");
        ensure!(restored_notes(b, &[])?.0 == "2");
        ensure!(
            restored_notes(a, &[])?.0 == "1",
            "the newer backup is another mesh's"
        );

        let remove = |arguments: &[&str]| {
            output(&mut b.agent_command(&[&["backup", "remove-mesh"], arguments].concat()))
        };
        ensure!(!remove(&[&new, "--yes"])?.status.success() && remove(&[&lost])?.status.success());
        ensure!(b.order(&["backup", "list"])?.contains(&lost));
        ensure!(remove(&[&lost, "--yes"])?.status.success());
        ensure!(!b.order(&["backup", "list"])?.contains(&lost));
        cluster.eventually(seconds(120), "status has noticed", |_| {
            let findings = b.status()?.findings;
            ensure!(
                findings.iter().all(|it| it.code != "backup_other_mesh"),
                "{findings:?}"
            );
            Ok(())
        })?;
        ensure!(restored_notes(b, &[])?.0 == "2");
        Ok(())
    })
}

#[test]
fn new_machines_restore_a_schema_without_rows_although_their_agent_is_killed() -> Result<()> {
    play_unstarted(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        boot_alone(cluster, a, 1, "create table note (id int primary key)")?;
        server_directory(&a.file("disk"), 0o700)?;
        a.sql(&format!(
            "create tablespace disk location '{}'",
            a.file("disk").display()
        ))?;
        a.sql("alter table public.note set tablespace disk")?;
        a.sql("create subscription feed connection 'host=127.0.0.1 port=1' publication all_of_it with (connect = false);
               alter subscription feed enable")?;
        let moment = time(await_window(cluster, a)?)?;
        a.application_sql("insert into note values (1)")?;

        configure(
            cluster,
            &[b, c],
            2,
            &format!("[restore]\ntarget_time = {moment:?}\n"),
        )?;
        let points = [
            "restore_copied",
            "found_stripped",
            "found_database_aside",
            "found_in_place",
        ];
        for (node, point) in [b, c]
            .into_iter()
            .flat_map(|node| points.map(|point| (node, point)))
        {
            node.hold(point)?;
        }
        cluster.boot(&[b, c])?;
        for point in points {
            let held = || {
                [b, c]
                    .into_iter()
                    .find(|node| node.is_held(point))
                    .context("none is there")
            };
            cluster.eventually(seconds(120), point, |_| held().map(drop))?;
            let restorer = held()?;
            restorer.kill9_agent()?;
            restorer.let_go(point)?;
            restorer.start_agent()?;
        }
        cluster.eventually(seconds(120), "the new mesh is ready", |it| {
            it.assembled_among(&[b, c])
        })?;
        b.application_sql("insert into note values (2)")?;
        c.application_sql("insert into note values (3)")?;
        await_answer(cluster, &[b, c], "select id from note order by 1", "2 3")?;
        await_answer(
            cluster,
            &[b, c],
            "select count(*) from pg_subscription where subenabled or subslotname is not null",
            "0",
        )?;
        b.sql("checkpoint")?;
        c.sql("checkpoint")?;
        a.stop_postgres()?;
        a.start_postgres()?;
        await_answer(cluster, &[a], "table note", "1")
    })
}

#[test]
fn backups_without_a_label_stay_with_the_mesh_that_took_them() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        start(cluster, 2, "")?;
        a.application_sql("insert into note values (1)")?;
        let moment = time(await_window(cluster, a)?)?;
        // What a release up to 0.2.0 has left.
        let listed: serde_json::Value =
            serde_json::from_str(&a.order(&["backup", "list", "-o", "json"])?)?;
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        let (stanza, backup) = (
            text(&listed["stanzas"][0]["stanza"]),
            text(&listed["stanzas"][0]["backups"][0]["label"]),
        );
        let mut unlabel = pgaa_harness::command::as_server("pgbackrest");
        unlabel.arg(format!(
            "--config={}",
            a.file("state/backup/pgbackrest.conf").display()
        ));
        run(unlabel.args([
            "annotate",
            "--annotation=mesh=",
            "--stanza",
            &stanza,
            "--set",
            &backup,
        ]))?;
        let is_labelled = || -> Result<bool> {
            let listed: serde_json::Value =
                serde_json::from_str(&b.order(&["backup", "list", "-o", "json"])?)?;
            ensure!(
                listed["meshes"].as_array().is_some_and(|it| it.len() == 1),
                "{listed}"
            );
            Ok(listed["stanzas"]
                .as_array()
                .into_iter()
                .flatten()
                .all(|it| !it["mesh"].is_null()))
        };
        ensure!(!is_labelled()? && restored_notes(b, &["--target-time", &moment])?.0 == "1");

        a.order(&["backup", "owner", "--move-to", "b"])?;
        cluster
            .eventually(BACKUP_MAX, "the next owner has labelled it", |_| {
                covered(b)?;
                let _ = b.order(&["backup", "run", "incremental"]);
                ensure!(is_labelled()?);
                Ok(())
            })
            .map(drop)
    })
}
