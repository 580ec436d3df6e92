//! A restart loses no update, however slowly the streams and the logins follow it.

use super::absences::TABLES;
use super::{
    await_presence, block_stream, ensure_no_conflict, hold, outcome, play_with_locks,
    write_everywhere,
};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;
use std::thread::{self, sleep};

/// Plays a scenario on two nodes whose row was last written by the first. Its additions must sum to 11.
fn play_with_row(scenario: impl FnOnce(&Cluster, [&Node; 2]) -> Result<()>) -> Result<()> {
    play_with_locks(2, "", |cluster| {
        let all @ [a, _] = cluster.each()?;
        cluster.change_schema(TABLES)?;
        write_everywhere(cluster, a, "insert into t values (1, 0)")?;
        scenario(cluster, all)?;
        await_presence(cluster)?;
        await_answer(cluster, &all, "select v from t", "11")?;
        ensure_no_conflict(cluster)
    })
}

fn add(session: &Session, amount: i32) -> Result<String> {
    session.text(&format!("update t set v = v + {amount} returning v"))
}

/// Adds 10 to the 1 that the other node has added. `unblock` runs after more than the silence that makes a peer absent.
fn add_while_blocked(session: Session, unblock: impl FnOnce() -> Result<()>) -> Result<()> {
    let session = session.for_long_statements();
    thread::scope(|scope| {
        let writer = scope.spawn(move || add(&session, 10));
        sleep(seconds(4));
        unblock()?;
        let sum = writer.join().ok().context("panicked")??;
        ensure!(sum == "11", "{sum}");
        Ok(())
    })
}

/// Kills the first node while its addition of 1 is in the spool of the second. Returns the session that blocks that stream.
fn kill_with_backlog(cluster: &Cluster, [a, b]: [&Node; 2]) -> Result<Session> {
    let blocker = block_stream(b, "gate")?;
    a.application_sql("insert into gate values (1)")?;
    add(&Session::open(a)?, 1)?;
    let position = a.sql("select pg_current_wal_flush_lsn()")?;
    let is_spooled = format!("select write_lsn >= '{position}' from pg_stat_replication");
    await_admin_answer(cluster, &[a], &is_spooled, "t")?;
    a.kill9_all()?;
    Ok(blocker)
}

#[test]
fn a_peer_applies_the_last_commits_of_a_stopped_server_before_it_writes() -> Result<()> {
    play_with_row(|cluster, all @ [a, b]| {
        let blocker = kill_with_backlog(cluster, all)?;
        add_while_blocked(Session::open(b)?, || {
            // Longer than a failing stream is awaited.
            sleep(seconds(10));
            blocker.query("commit").map(drop)
        })?;
        a.start_postgres().and_then(|()| a.start_agent())
    })
}

#[test]
fn a_writer_that_blocks_the_last_commits_of_a_stopped_server_is_a_deadlock() -> Result<()> {
    play_with_row(|cluster, all @ [a, b]| {
        let blocker = kill_with_backlog(cluster, all)?;
        let found = outcome(add(&blocker, 10))?;
        ensure!(found == "40P01", "{found}");
        ensure!(add(&Session::open(b)?, 10)? == "11");
        a.start_postgres().and_then(|()| a.start_agent())
    })
}

#[test]
fn a_peer_keeps_writing_if_it_cannot_apply_the_last_commits_of_a_stopped_server() -> Result<()> {
    play_with_locks(2, "", |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.change_schema(TABLES)?;
        write_everywhere(cluster, a, "insert into t values (1, 0)")?;
        b.stop_agent()?;
        let _blocker = kill_with_backlog(cluster, all)?;
        b.sql("select pglogical.alter_subscription_disable(sub_name, true) from pglogical.subscription")?;
        b.sql("select pg_cancel_backend(pid) from pg_stat_activity where application_name ~ '^pglogical apply'")?;
        ensure!(add(&Session::open(b)?.for_long_statements(), 10)? == "10");
        Ok(())
    })
}

#[test]
fn a_server_that_starts_waits_for_a_peer_whose_stream_resumes_late() -> Result<()> {
    play_with_row(|cluster, [a, b]| {
        // Without its manager, no apply worker starts.
        let manager = "select pid from pg_stat_activity where application_name ~ '^pglogical manager' and datname = current_database()";
        let manager = Pid::from_raw(b.sql(manager)?.parse()?);
        kill(manager, Signal::SIGSTOP)?;
        a.stop_postgres()?;
        sleep(seconds(12));
        a.start_postgres()?;
        cluster.eventually(RECOVERY_MAX, "it admits a client", |_| {
            Session::open(a).map(drop)
        })?;
        add_while_blocked(Session::open(a)?, || {
            sleep(seconds(2));
            add(&Session::open(b)?, 1)?;
            Ok(kill(manager, Signal::SIGCONT)?)
        })
    })
}

/// The agent of a server that has started slowly does that, to try a relay.
#[test]
fn a_subscription_that_is_disabled_for_seconds_is_no_absence() -> Result<()> {
    play_with_row(|cluster, [a, b]| {
        let alter = |action: &str| {
            b.sql(&format!("select pglogical.alter_subscription_{action}(sub_name, true) from pglogical.subscription"))?;
            b.sql("select pgaa.receivers(true)").map(drop)
        };
        let (first, second) = (Session::open(a)?, Session::open(b)?);
        b.stop_agent()?;
        write_everywhere(cluster, a, "insert into gate values (1)")?;
        alter("disable")?;
        sleep(seconds(1));
        add(&first, 1)?;
        add_while_blocked(second, || alter("enable"))?;
        b.start_agent()
    })
}

#[test]
fn a_new_lock_worker_waits_for_slow_logins() -> Result<()> {
    play_with_row(|_, [a, b]| {
        let holder = hold(b, "update t set v = v + 1")?;
        let writer = Session::open(a)?;
        let admins = [Session::open_as_admin(a)?, Session::open_as_admin(b)?];
        let delay_logins = |time: u32| {
            admins.iter().try_for_each(|it| {
                it.query(&format!("alter system set pre_auth_delay = {time}"))?;
                it.query("select pg_reload_conf(), pg_sleep(0.5)").map(drop)
            })
        };
        delay_logins(5)?;
        admins[0].query("select pg_terminate_backend(pid, 10000) from pg_stat_activity where backend_type = 'pgaa lock worker'")?;
        add_while_blocked(writer, || holder.query("commit").map(drop))?;
        delay_logins(0)
    })
}
