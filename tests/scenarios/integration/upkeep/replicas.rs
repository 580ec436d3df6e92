//! Physical copies of a node.

use super::{NOTE, NOTES, await_row, has_event, play_on};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::administrator::tool;
use pgaa_harness::answers::await_answer;
use pgaa_harness::command::run;
use std::fs;

#[test]
fn a_replica_follows_and_takes_nothing_from_the_mesh_once_promoted() -> Result<()> {
    play_on(2, NOTE, |cluster, [a, b, replica]| {
        fs::remove_dir_all(replica.data_directory())?;
        run(tool(b, "pg_basebackup")
            .args(["-RN", "-c", "fast", "-D"])
            .arg(replica.data_directory()))?;
        let socket = format!(
            "unix_socket_directories = '{}'",
            replica.socket_directory().display()
        );
        replica.amend("postgresql.auto.conf", &socket)?;
        replica.start_postgres()?;
        await_row(cluster, replica, "select")?;
        for (node, id) in [(a, 1), (b, 2)] {
            node.application_sql(&format!("insert into note values ({id})"))?;
            let position = node.application_sql("select pgaa.current_position()")?;
            let read = replica.application_sql(&format!(
                "select pgaa.wait_for('{position}'); select max(id) from note"
            ))?;
            ensure!(read.trim() == id.to_string(), "{read}");
        }
        b.stop_postgres()?;
        replica.sql("select pg_promote()")?;
        a.application_sql("insert into note values (3)")?;
        cluster.eventually(seconds(30), "the copy refuses to subscribe", |_| {
            ensure!(replica.portrait().contains("is a copy of a node"));
            Ok(())
        })?;
        b.start_postgres()?;
        await_answer(cluster, &[a, b], NOTES, "1 2 3")?;
        ensure!(replica.application_sql(NOTES)? == "1\n2" && !has_event(b, "resyncing")?);
        // The node itself goes on when its files have other times, as after a move to another disk.
        b.stop_postgres()?;
        fs::File::open(b.data_directory().join("PG_VERSION"))?
            .set_modified(std::time::UNIX_EPOCH)?;
        b.start_postgres()?;
        a.application_sql("insert into note values (4)")?;
        await_answer(cluster, &[b], NOTES, "1 2 3 4")?;
        cluster
            .eventually(RECOVERY_MAX, "the mesh is whole", |it| {
                it.assembled_among(&[a, b])
            })
            .map(drop)
    })
}
