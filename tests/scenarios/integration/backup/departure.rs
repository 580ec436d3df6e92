//! A node that leaves keeps none of the secrets that the mesh has given it.

use super::{BACKUP_MAX, covered, shared};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{clean, output, server_directory, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use std::fs;

const PASSPHRASE: &str = "a passphrase that only members know";

/// The files of the state directory that have this text.
fn files_with(node: &Node, text: &str) -> Result<String> {
    let found = output(clean("grep").args(["-rlF", text]).arg(node.file("state")))?;
    Ok(String::from_utf8(found.stdout)?)
}

#[test]
fn an_owner_that_leaves_archives_its_last_wal_and_deletes_the_secrets() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        server_directory(&shared(a), 0o750)?;
        server_file(&a.file("phrase"), PASSPHRASE, 0o600)?;
        let balancer_key = "5a".repeat(32);
        a.order(&[
            "config",
            "set",
            "backup.repository=posix",
            "backup.prefer_nodes=a",
            "backup.archive_timeout_s=3600",
            &format!("backup.path={}", shared(a).display()),
            &format!("backup.cipher_file={}", a.file("phrase").display()),
            &format!("network.balancer_key={balancer_key}"),
        ])?;
        cluster.eventually(BACKUP_MAX, "there is a backup", |_| covered(a))?;
        let token = fs::read_to_string(a.file("token"))?;
        let token = token.trim().rsplit('.').next().unwrap_or_default();
        let ca_key = fs::read_to_string(a.file("state/ca.key"))?;
        let ca_key = ca_key.lines().nth(2).unwrap_or_default();
        let secrets = [PASSPHRASE, &balancer_key, token, ca_key];
        for secret in secrets {
            ensure!(!files_with(a, secret)?.is_empty(), "{secret}");
        }
        cluster.change_schema("create table note as select 1")?;
        let last = a.sql("select pg_walfile_name(pg_current_wal_insert_lsn())")?;

        a.order(&["node", "leave"])?;
        let has_none = |_: &Cluster| {
            for secret in secrets {
                let files = files_with(a, secret)?;
                ensure!(files.is_empty(), "{files}");
            }
            let stored = a.sql("select mesh_config from pgaa.local")?;
            ensure!(!stored.contains(&balancer_key) && !stored.contains("sealed_root"));
            ensure!(a.sql("show archive_command")? == "/bin/true");
            a.tells("not_ready", "has left")
        };
        cluster.eventually(RECOVERY_MAX, "the secrets are deleted", has_none)?;
        let mut find = clean("find");
        let archived = output(
            find.arg(shared(a))
                .args(["-name", &format!("{last}-*")])
                .arg("-path")
                .arg(format!("*{}*", stanza_of(a)?)),
        )?;
        ensure!(!archived.stdout.is_empty(), "{last} is not archived");
        a.stop_agent()?;
        a.start_agent()?;
        cluster.eventually(RECOVERY_MAX, "a restart brings none back", has_none)?;
        cluster
            .eventually(BACKUP_MAX, "the member goes on", |_| covered(b))
            .map(drop)
    })
}

/// A part of the name of the node's stanza.
fn stanza_of(node: &Node) -> Result<String> {
    Ok(node.status()?.answered_by.node.to_string().replace('-', ""))
}
