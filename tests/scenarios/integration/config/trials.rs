//! A change is proved before it is accepted.

use super::{await_problems, fails, succeeds};
use crate::backup::{BACKUP_MAX, covered, shared};
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::command::{server_directory, server_file};
use pgaa_harness::scenario::play;
use std::fs;

#[test]
fn values_that_would_lock_applications_out_are_refused() -> Result<()> {
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        for (setting, words) in [
            (
                "local_preload_libraries=auto_explain",
                "plugins/auto_explain",
            ),
            ("ssl_ciphers=TLS_AES_256_GCM_SHA384", "cipher"),
            ("ssl_max_protocol_version=TLSv1.2", "TLSv1.3"),
            ("default_table_access_method=none", "a session can't begin"),
            (
                "postgres.access_rules+=host all all 0.0.0.0/0 reject",
                "rejects all applications",
            ),
            ("postgres.clients-=10.9.9.0/24", "has no \"10.9.9.0/24\""),
            ("durability.copies=2", "the mesh has 1"),
        ] {
            fails(a, &["config", "set", setting], words)?;
        }
        succeeds(
            a,
            &[
                "config",
                "set",
                "app.jwt_secret=hunter2",
                "ssl_ciphers=HIGH",
                "timezone=Asia/Tokyo",
            ],
        )?;
        ensure!(a.application_sql("show app.jwt_secret")? == "hunter2");
        let events = a.order(&["events"])? + &a.agent_log();
        ensure!(
            events.contains("app.jwt_secret") && !events.contains("hunter2"),
            "{events}"
        );

        // A node's own files pass no trial.
        let rule = "[postgres]\naccess_rules = [\"host all all all reject\"]\n";
        server_file(
            &a.config_file(),
            &fs::read_to_string(a.config_file())?.replace("[postgres]\n", rule),
            0o644,
        )?;
        fails(a, &["config", "reload"], "rejects all applications")?;
        await_problems(cluster, &[a], &["logins_rejected"])?;
        fails(a, &["status"], "applications can't log in here")?;
        succeeds(
            a,
            &[
                "config",
                "set",
                "postgres.access_rules-=host all all all reject",
            ],
        )?;
        cluster.eventually(seconds(10), "applications log in", |_| {
            a.application_sql("select").map(drop)
        })?;
        await_problems(cluster, &[a], &[])
    })
}

#[test]
fn backup_settings_are_tried_on_the_repository_and_old_pass_phrases_stay() -> Result<()> {
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        server_directory(&shared(a), 0o700)?;
        let path = |name: &str| format!("backup.path={}", shared(a).join(name).display());
        let phrase = |text: &str| {
            server_file(&a.file(text), text, 0o644)?;
            anyhow::Ok(format!("backup.cipher_file={}", a.file(text).display()))
        };
        succeeds(
            a,
            &[
                "config",
                "set",
                "backup.repository=posix",
                &path("old"),
                "backup.options=compress-level=1",
                &phrase("first")?,
            ],
        )?;
        cluster.eventually(BACKUP_MAX, "there is a backup", |_| covered(a))?;
        for (setting, words) in [
            (&*phrase("second")?, "passphrase"),
            ("backup.options+=compress-level=3", "compress-level"),
            ("backup.options=compres-level=3", "compres-level"),
            ("backup.path=/proc/nowhere", "not writable"),
        ] {
            ensure!(fails(a, &["config", "set", setting], words)?.is_ascii());
        }
        fails(a, &["config", "unset", "backup.cipher_file"], "passphrase")?;
        ensure!(a.order(&["backup", "list"])?.contains("full"));
        succeeds(a, &["config", "set", &path("new"), &phrase("second")?])?;
        ensure!(fs::read_to_string(a.file("state/mesh-config/backup.cipher_file.1"))? == "first");

        cluster
            .eventually(BACKUP_MAX, "the new repository has a backup", |_| {
                ensure!(a.order(&["backup", "list"])?.contains("full"));
                Ok(())
            })
            .map(drop)
    })
}
