//! A spool that is full or damaged, and a server without room for receivers.

use super::{
    COUNT, STORED, await_finding, await_megabytes, block_workers, files, fill, megabytes,
    play_with, start,
};
use crate::keyless::await_ok;
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::disk::SmallDisk;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use std::fs::File;
use std::os::unix::fs::FileExt;

const SMALL: &str = "[durability]\nspool_mb = 16\n";

#[test]
fn at_the_bound_the_sender_waits_and_can_still_stop() -> Result<()> {
    play_with(SMALL, |cluster, [a, b]| {
        let locks = block_workers(a, &[b])?;
        let expected = fill(a, 200, 200)?;
        await_finding(cluster, b, "spool_full", "a waits")?;
        ensure!((16..20).contains(&megabytes(b, "")?), "{:?}", files(b, "")?);
        a.stop_postgres()?;
        a.start_postgres()?;
        drop(locks);
        await_answer(cluster, &[b], COUNT, &expected)?;
        await_megabytes(cluster, b, "", 0..10)?;
        await_ok(cluster, &[a, b])
    })
}

#[test]
fn a_transaction_that_is_larger_than_the_bound_arrives() -> Result<()> {
    play_with(SMALL, |cluster, [a, b]| {
        await_answer(cluster, &[b], COUNT, &fill(a, 2, 25_000)?)?;
        await_megabytes(cluster, b, "", 0..10)
    })
}

#[test]
fn on_a_full_disk_nothing_is_lost() -> Result<()> {
    play_unstarted(2, |cluster| {
        let disk = SmallDisk::mount(&cluster.nodes()[1].data_directory().join("pgaa_spool"), 6)?;
        let [a, b] = start(cluster, "")?;
        let locks = block_workers(a, &[b])?;
        let expected = fill(a, 1, 25_000)?;
        await_finding(cluster, b, "spool_full", "a waits")?;
        disk.remount("size=20m")?;
        drop(locks);
        await_answer(cluster, &[b], COUNT, &expected)?;
        await_ok(cluster, &[a, b])
    })
}

#[test]
fn a_job_that_exceeds_the_spools_disk_holds_up_nothing() -> Result<()> {
    play_unstarted(2, |cluster| {
        let _disk = SmallDisk::mount(&cluster.nodes()[1].data_directory().join("pgaa_spool"), 20)?;
        let [a, b] = start(cluster, STORED)?;
        let job = Session::open(a)?;
        for (end, expected) in [("rollback", "0|"), ("commit", "30000|450015000")] {
            job.query(
                "begin; insert into item select generate_series(1, 30000), repeat('x', 1000)",
            )?;
            a.application_sql("insert into blocker default values")?;
            job.query(end)?;
            await_answer(cluster, &[b], COUNT, expected)?;
            await_megabytes(cluster, b, "", 0..5)?;
        }
        await_ok(cluster, &[a, b])
    })
}

#[test]
fn a_damaged_spool_is_received_again() -> Result<()> {
    play_with(STORED, |cluster, [a, b]| {
        let locks = block_workers(a, &[b])?;
        let expected = fill(a, 100, 100)?;
        File::options()
            .write(true)
            .open(&files(b, ".segment")?[1].0)?
            .write_all_at(b"y", 1 << 20)?;
        drop(locks);
        await_answer(
            cluster,
            &[b],
            &format!("{COUNT} where body = repeat('x', 1000)"),
            &expected,
        )?;
        await_ok(cluster, &[a, b])
    })
}

#[test]
fn without_a_free_process_the_worker_reads_the_stream() -> Result<()> {
    play_with(STORED, |cluster, [a, b, c]| {
        // pglogical's supervisor and manager, the launcher, two workers, and one to spare.
        b.stop_agent()?;
        b.sql("alter system set max_worker_processes = 6")?;
        b.stop_postgres()?;
        b.start_postgres()?;
        c.application_sql("insert into blocker default values")?;
        await_answer(cluster, &[b], "select count(*) from blocker", "1")?;
        b.start_agent()?;
        await_finding(cluster, b, "receiver_missing", "for a")?;
        c.stop_postgres()?;
        await_answer(cluster, &[b], COUNT, &fill(a, 2, 6000)?)
    })
}
