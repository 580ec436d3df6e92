//! A spool has the only copy of commits.

use super::{COUNT, STORED, await_finding, block_workers, destroy, fill, play_with};
use crate::home::await_home;
use crate::resync::{drop_slot, event, slot};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;
use std::thread::sleep;

#[test]
fn a_failover_waits_for_the_replay_and_says_so() -> Result<()> {
    play_with(
        &format!("[writes]\nmode = \"home\"\n{STORED}"),
        |cluster, [home, ahead, behind]| {
            let locks = block_workers(home, &[ahead, behind])?;
            // They stand for a long replay. An election would end any other session's lock.
            for session in &locks {
                session.query("set application_name = 'pgaa-agent'")?;
            }
            cluster.net.cut(home.name(), behind.name())?;
            let expected = fill(home, 50, 100)?;
            destroy(cluster, home)?;
            let replays = || ahead.tells("no_home", "first applies what it has received");
            cluster.eventually(RECOVERY_MAX, "the failover shows its replay", |_| replays())?;
            // Longer than any timeout of an election.
            for _ in 0..20 {
                sleep(seconds(1));
                replays()?;
            }
            ahead.refuses("insert into item values (0)", "read-only")?;
            drop(locks);
            ensure!(await_home(cluster, &[ahead, behind])?.sql(COUNT)? == expected);
            await_answer(cluster, &[ahead, behind], COUNT, &expected)
        },
    )
}

/// Removes the dead `a` while its last commits are only in the spool of `b`. Returns the locks that keep them there, and the answer to [`COUNT`].
fn remove_author(cluster: &Cluster, [a, b, c]: [&Node; 3]) -> Result<(Vec<Session>, String)> {
    let locks = block_workers(a, &[b, c])?;
    cluster.net.cut(a.name(), c.name())?;
    let expected = fill(a, 50, 10)?;
    destroy(cluster, a)?;
    cluster.eventually(RECOVERY_MAX, "a is removed", |_| {
        c.order(&["node", "remove", "a"]).map(drop)
    })?;
    Ok((locks, expected))
}

#[test]
fn the_removal_of_its_author_drops_nothing() -> Result<()> {
    play_with(STORED, |cluster, all @ [_, b, c]| {
        let (locks, expected) = remove_author(cluster, all)?;
        sleep(seconds(10));
        b.kill9_postmaster()?;
        drop(locks);
        b.start_postgres()?;
        await_answer(cluster, &[b, c], COUNT, &expected)?;
        await_admin_answer(
            cluster,
            &[b, c],
            "select count(*) from pglogical.subscription",
            "1",
        )?;
        await_admin_answer(
            cluster,
            &[b, c],
            "select count(*) from pg_ls_dir('pgaa_spool')",
            "1",
        )
    })
}

#[test]
fn the_resynchronisation_of_its_holder_drops_nothing() -> Result<()> {
    play_with(STORED, |cluster, all @ [_, b, c]| {
        let (locks, expected) = remove_author(cluster, all)?;
        drop_slot(c, &slot(c, b)?)?;
        sleep(seconds(20));
        drop(locks);
        cluster.eventually(RECOVERY_MAX * 3, "b is resynchronised", |_| {
            ensure!(event(b, "exported")?);
            cluster.assembled_among(&[b, c])
        })?;
        await_answer(cluster, &[b, c], COUNT, &expected)
    })
}

/// pglogical alone can take three minutes for each attempt.
#[test]
fn a_worker_that_fails_is_replaced_while_its_author_is_down_or_removed() -> Result<()> {
    play_with(STORED, |cluster, [a, b, c]| {
        let locks = block_workers(a, &[b, c])?;
        let expected = fill(a, 9, 1)?;
        destroy(cluster, a)?;
        let waiting =
            "select pid from pg_locks where relation = 'public.blocker'::regclass and not granted";
        let cancel_worker = || {
            let cancelled = b.sql(waiting)?;
            b.sql(&format!("select pg_cancel_backend({cancelled})"))?;
            cluster.eventually(seconds(20), "another worker waits", |_| {
                let worker = b.sql(waiting)?;
                ensure!(!worker.is_empty() && worker != cancelled);
                Ok(())
            })
        };
        await_finding(cluster, b, "peer_unreachable", "a does not answer")?;
        // pglogical often replaces a cancelled worker at once, so one attempt would show little.
        (0..4).try_for_each(|_| cancel_worker().map(drop))?;
        cluster.eventually(RECOVERY_MAX, "a is removed", |_| {
            c.order(&["node", "remove", "a"]).map(drop)
        })?;
        cancel_worker()?;
        drop(locks);
        await_answer(cluster, &[b, c], COUNT, &expected)
    })
}

#[test]
fn a_provider_restarts_while_its_changes_wait() -> Result<()> {
    play_with(STORED, |cluster, [a, b]| {
        let locks = block_workers(a, &[b])?;
        fill(a, 9, 1)?;
        await_finding(cluster, b, "apply_blocked", "blocker")?;
        a.stop_postgres()?;
        a.start_postgres()?;
        await_answer(cluster, &[a], COUNT, "9|45")?;
        Session::open(a)?.query("insert into item values (10)")?;
        drop(locks);
        await_answer(cluster, &[a, b], COUNT, "10|55")
    })
}
