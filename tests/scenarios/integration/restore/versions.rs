//! Backups of a database with an unusual name, and on a node with a newer major version.

use super::{backup, succeed};
use crate::backup::{BACKUP_MAX, covered, posix, shared};
use anyhow::{Result, ensure};
use pgaa_harness::command::{server_directory, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::server::{SERVER_BIN, SERVER_MAJOR};
use std::fs;
use std::os::unix::fs::symlink;

/// As a pattern of `pg_amcheck` this would be the database `shop` and more.
const DATABASE: &str = "Shop.EU";

#[test]
fn a_backup_is_verified_under_any_name_and_restored_by_its_own_version() -> Result<()> {
    play_unstarted(1, |cluster| {
        let [a] = cluster.each()?;
        server_directory(&shared(a), 0o700)?;
        a.amend_agent(&format!(
            "[slots]\nreserve_percent = 2\n{}",
            posix(&shared(a))
        ))?;
        reconfigure(
            a,
            "database = \"shop\"",
            &format!("database = {DATABASE:?}"),
        )?;
        cluster.boot(&[a])?;
        cluster.eventually(BACKUP_MAX, "there is a backup", |_| covered(a))?;
        a.sql_in(
            DATABASE,
            "create table kept (id int primary key); insert into kept values (7)",
        )?;
        succeed(a, &["verify"])?;
        // A stand-in for the programs of a later version, which can only say which it is.
        let newer = a.file("versions/99/bin");
        server_directory(&newer, 0o755)?;
        server_file(
            &newer.join("pg_ctl"),
            "#!/bin/sh\necho 'pg_ctl (PostgreSQL) 99.1'\n",
            0o755,
        )?;
        reconfigure(a, &SERVER_BIN, &newer.to_string_lossy())?;
        let copy = a.file("copy").display().to_string();
        let refused = backup(a, &["restore", "--to", &copy])?;
        let said = String::from_utf8_lossy(&refused.stderr);
        let remedy =
            format!("apt install postgresql-{SERVER_MAJOR} postgresql-{SERVER_MAJOR}-pglogical");
        ensure!(
            !refused.status.success() && said.contains(&remedy),
            "{said}"
        );
        ensure!(!a.file("copy").exists(), "it has begun to copy");
        symlink(
            format!("{SERVER_BIN}/.."),
            a.file(&format!("versions/{SERVER_MAJOR}")),
        )?;
        succeed(a, &["restore", "--to", &copy])?;
        let mut psql = pgaa_harness::command::as_server(format!("{SERVER_BIN}/psql"));
        psql.args([
            "-XqAt",
            "-h",
            &format!("{copy}/sock"),
            "-d",
            DATABASE,
            "-c",
            "table kept",
        ]);
        let rows = pgaa_harness::command::run(&mut psql);
        succeed(a, &["remove-copy", &copy])?;
        ensure!(rows? == "7");
        Ok(())
    })
}

fn reconfigure(node: &Node, from: &str, to: &str) -> Result<()> {
    let text = fs::read_to_string(node.config_file())?;
    server_file(&node.config_file(), &text.replace(from, to), 0o644)
}
