//! Restores and expiry beside a mesh that has moved its backups, lost their owner, or has a wrong clock.

use super::sequences::{INVOICES, ISSUE};
use crate::backup::{BACKUP_MAX, covered, posix, shared};
use crate::config::new_machine::{await_mesh, boot, destroy, write};
use crate::config::{AgentsServers, succeeds};
use crate::home::await_home;
use crate::{seconds, spool};
use anyhow::{Result, ensure};
use pgaa_harness::command::server_directory;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use std::thread::sleep;

/// Test machines have full disks.
const SMALL_RESERVE: &str = "[slots]\nreserve_percent = 2\n";

fn backup_count(node: &Node) -> Result<usize> {
    Ok(node
        .order(&["backup", "list", "-o", "json"])?
        .matches("\"stopped_at\"")
        .count())
}

#[test]
fn a_former_repository_serves_members_and_stops_an_automatic_restore() -> Result<()> {
    play_unstarted(2, |cluster| {
        let _servers = AgentsServers(cluster);
        let [a, new] = cluster.each()?;
        let second = a.file("second");
        [&shared(a), &second]
            .iter()
            .try_for_each(|it| server_directory(it, 0o700))?;
        boot(cluster, a, "auto", SMALL_RESERVE)?;
        await_mesh(cluster, a)?;
        write(cluster, a, "first")?;
        // The restore has to replay past this.
        succeeds(a, &["config", "set", "max_prepared_transactions=5"])?;
        succeeds(a, &["cluster", "restart"])?;
        a.application_sql("begin; insert into note values ('prepared'); prepare transaction 'x'")?;
        a.application_sql("commit prepared 'x'")?;
        let before = write(cluster, a, "before")?;

        succeeds(
            a,
            &[
                "config",
                "set",
                &format!("backup.path={}", second.display()),
            ],
        )?;
        a.application_sql("delete from note")?;
        write(cluster, a, "after")?;
        let diff = crate::restore::backup(a, &["diff", "--target-time", &before, "-o", "json"])?;
        ensure!(
            String::from_utf8_lossy(&diff.stdout).contains("prepared"),
            "{diff:?}"
        );

        destroy(a)?;
        boot(cluster, new, "auto", "")?;
        cluster
            .eventually(seconds(60), "it names the new place", |_| {
                new.tells("restore_failed", &second.to_string_lossy())
            })
            .map(drop)
    })
}

#[test]
fn a_mesh_without_its_backup_owner_is_not_lost_and_its_restore_repeats_no_value() -> Result<()> {
    play_unstarted(3, |cluster| {
        let _servers = AgentsServers(cluster);
        let [a, owner, new] = cluster.each()?;
        let mode = "[writes]\nmode = \"home\"\n";
        server_directory(&shared(a), 0o700)?;
        for node in [a, owner] {
            node.configure_agent(&cluster.config(2))?;
            node.amend_agent(&format!(
                "{mode}{}exclude_nodes = [\"a\"]\n",
                posix(&shared(a))
            ))?;
        }
        cluster.boot(&[a, owner])?;
        cluster.eventually(BACKUP_MAX, "there is a backup", |_| covered(owner))?;
        await_home(cluster, &[a, owner])?.order(&["home", "move", "a"])?;
        a.application_sql(&format!("{INVOICES}; {ISSUE}"))?;
        write(cluster, a, "last")?;
        destroy(owner)?;

        new.shift_clock(3600.0)?;
        boot(cluster, new, "auto", &format!("{mode}{SMALL_RESERVE}"))?;
        // Three times the silence after which a mesh counts as lost.
        sleep(seconds(60));
        ensure!(new.status()?.node.reason == "another mesh may still be running");
        let checkup = String::from_utf8(a.ask(&["doctor"])?.stdout)?;
        ensure!(checkup.contains("can't be restored"), "{checkup}");
        new.shift_clock(0.0)?;
        destroy(a)?;
        await_mesh(cluster, new)?;
        await_home(cluster, &[new])?.application_sql(ISSUE)?;
        ensure!(new.application_sql("select count(*) from invoice")? == "200");
        Ok(())
    })
}

#[test]
fn a_clock_that_jumps_ahead_expires_no_backup() -> Result<()> {
    play_unstarted(3, |cluster| {
        let [a, _, _] = cluster.each()?;
        a.shift_clock(0.0)?;
        server_directory(&shared(a), 0o700)?;
        spool::start::<3>(
            cluster,
            &format!(
                "{}keep_days = 1\nexclude_nodes = [\"b\", \"c\"]\n",
                posix(&shared(a))
            ),
        )?;
        let await_backups = |count| {
            cluster.eventually(BACKUP_MAX, "the backup is there", |_| {
                ensure!(a.agent_log().matches("backup was taken").count() >= count);
                Ok(())
            })
        };
        await_backups(1)?;
        a.order(&["backup", "run", "full"])?;
        await_backups(2)?;
        // A scheduled backup is due at once.
        a.shift_clock(8.0 * 86_400.0)?;
        await_backups(3)?;
        ensure!(backup_count(a)? == 3);
        Ok(())
    })
}
