//! A site's home fails, and returns.

use super::{await_writer, ensure_refused, play_with, run_as, session_of};
use crate::RECOVERY_MAX;
use crate::failover::restart_wanted;
use crate::home::await_vote_counted;
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use std::thread::{self, sleep};
use std::time::Duration;

const TABLES: &str = "create table account (id int primary key, balance int); insert into account select generate_series(1, 6), 100;
    create table views (id int primary key, count int not null); comment on column views.count is '@merge(add)'; insert into views values (1, 0);
    grant all on account, views to public";

const STATE: &str =
    "select string_agg(balance::text, ' ' order by id), (select count from views) from account";

/// Longer than any lease.
const LEASE_MAX: Duration = Duration::from_secs(7);

fn transfer(from: u8, to: u8, amount: u8) -> String {
    format!(
        "update account set balance = balance + case id when {to} then {amount} else -{amount} end where id in ({from}, {to});
         update views set count = count + {amount}"
    )
}

fn create_tables(cluster: &Cluster, servers: &[&Node]) -> Result<()> {
    servers[0].application_sql(TABLES)?;
    await_answer(cluster, servers, STATE, "100 100 100 100 100 100|0")
}

#[test]
fn only_the_failed_homes_late_commits_are_withdrawn_and_it_gets_its_roles_back() -> Result<()> {
    play_with(3, "", |cluster, servers| {
        let (a, b) = (servers[0], servers[1]);
        create_tables(cluster, servers)?;
        let (own, other) = (session_of(0, a)?, session_of(1, b)?);
        own.query(&format!("begin; {}", transfer(1, 2, 10)))?;
        cluster.net.isolate(a.name())?;
        own.query("commit")?;
        // A role without a home keeps writing there, and its conflict is decided by the row.
        a.application_sql("update account set balance = 0 where id in (5, 6); update views set count = count + 100")?;
        let stands_in = |_: &Cluster| {
            other
                .query("update account set balance = 50 where id = 6")
                .context("the other site has paused")?;
            run_as(0, b, &transfer(1, 3, 1)).map(drop)
        };
        cluster.eventually(RECOVERY_MAX, "b stands in", stands_in)?;
        ensure_refused(run_as(0, a, &transfer(1, 2, 1)), "read-only")?;
        a.application_sql("update account set balance = 7 where id = 4")?;
        cluster.net.heal()?;
        await_writer(cluster, 0, a)?;
        ensure!(
            run_as(0, a, STATE)? == "99 100 101 7 0 50|101",
            "it has returned too early"
        );
        await_answer(cluster, servers, STATE, "99 100 101 7 0 50|101")?;
        await_admin_answer(
            cluster,
            servers,
            "select string_agg(kind, ' ') from pgaa.open_incidents()",
            "withdrawn",
        )?;
        other.query(&transfer(5, 6, 1))?;
        ensure_refused(run_as(0, b, &transfer(1, 2, 1)), "read-only")
    })
}

#[test]
fn two_sites_without_a_witness_write_while_cut_off_and_move_only_on_purpose() -> Result<()> {
    play_with(2, "", |cluster, servers| {
        let (a, b) = (servers[0], servers[1]);
        create_tables(cluster, servers)?;

        // The stand-in outlasts the node that has handed over.
        thread::scope(|scope| {
            let restart = scope.spawn(|| a.order(&["node", "restart"]));
            cluster.eventually(RECOVERY_MAX, "a is drained", |_| {
                restart_wanted(a).metadata().map(drop).map_err(Into::into)
            })?;
            a.stop_postgres()?;
            sleep(LEASE_MAX);
            let written = run_as(0, b, &transfer(1, 2, 1));
            a.start_postgres()?;
            std::fs::remove_file(restart_wanted(a))?;
            written.and(restart.join().ok().context("the restart has panicked")?)
        })?;
        await_writer(cluster, 0, a)?;

        cluster.net.isolate(a.name())?;
        sleep(LEASE_MAX);
        run_as(0, a, &transfer(1, 2, 2))?;
        run_as(1, b, &transfer(5, 6, 4))?;
        cluster.eventually(RECOVERY_MAX, "b says what to do", |_| {
            b.tells("no_home", "of the site site0")
        })?;
        ensure_refused(
            b.order(&["home", "move", "b", "--site", "site0"]),
            "--force",
        )?;
        let said = b.order(&["home", "move", "b", "--site", "site0", "--force"])?;
        ensure!(said.contains("withdrawn as a whole"), "{said}");
        run_as(0, b, &transfer(1, 3, 8))?;

        // The former home goes on, also in a new term, and its writes are the later ones.
        a.stop_postgres()?;
        a.start_postgres()?;
        await_writer(cluster, 0, a)?;
        run_as(0, a, &transfer(3, 4, 16))?;
        cluster.net.heal()?;
        await_answer(cluster, servers, STATE, "91 101 108 100 96 104|13")?;
        await_admin_answer(
            cluster,
            servers,
            "select string_agg(kind, ' ') from pgaa.open_incidents()",
            "withdrawn withdrawn",
        )?;
        cluster.eventually(RECOVERY_MAX, "the home has returned", |_| {
            ensure_refused(
                run_as(0, b, "delete from views where false"),
                "The home is a",
            )
        })?;
        await_writer(cluster, 0, a)
    })
}

#[test]
fn a_server_that_joins_takes_over_its_sites_home() -> Result<()> {
    play_with(2, "[durability]\ncopies = 2\n", |cluster, servers| {
        let (a, b, joiner) = (servers[0], servers[1], &cluster.nodes()[2]);
        create_tables(cluster, servers)?;
        cluster.boot(&[joiner])?;
        cluster.await_assembly(RECOVERY_MAX)?;
        ensure_refused(run_as(1, joiner, &transfer(1, 2, 1)), "the site site1")?;
        await_vote_counted(cluster, joiner, Some("site1"))?;
        run_as(1, b, &transfer(1, 2, 1))?;
        b.kill9_all()?;
        await_writer(cluster, 1, joiner)?;
        run_as(1, joiner, &transfer(1, 2, 2))?;
        run_as(0, a, &transfer(3, 4, 4))?;
        await_answer(cluster, &[a, joiner], STATE, "97 103 96 104 100 100|7")
    })
}

#[test]
fn a_server_that_joins_beside_a_home_that_is_cut_off_takes_no_writes() -> Result<()> {
    play_with(
        3,
        "[writes]\nsite_failover = \"manual\"\n",
        |cluster, servers| {
            let (a, home, joiner) = (servers[0], servers[2], &cluster.nodes()[3]);
            create_tables(cluster, servers)?;
            cluster.net.isolate(home.name())?;
            cluster.eventually(RECOVERY_MAX, "the home is missed", |_| {
                a.tells("no_home", "of the site site2")
            })?;
            cluster.boot(&[joiner])?;
            joiner.order(&["wait", "--for=ready", "--timeout=200s"])?;
            sleep(2 * LEASE_MAX);
            run_as(2, home, &transfer(1, 2, 1))?;
            ensure_refused(run_as(2, joiner, &transfer(1, 2, 2)), "the site site2")?;

            // Once the home counts it, it can take over.
            cluster.net.heal()?;
            cluster.await_assembly(RECOVERY_MAX)?;
            await_answer(cluster, &[joiner], STATE, "99 101 100 100 100 100|1")?;
            await_vote_counted(cluster, joiner, Some("site2"))?;
            home.kill9_all()?;
            await_writer(cluster, 2, joiner)
        },
    )
}

#[test]
fn a_lock_of_another_site_holds_up_no_election() -> Result<()> {
    play_with(
        3,
        "[durability]\ncopies = 2\nconfirm = \"stored\"\n",
        |cluster, servers| {
            let (a, b, c) = (servers[0], servers[1], servers[2]);
            create_tables(cluster, servers)?;
            let count = "update views set count = count + 10";
            let idle = [session_of(1, b)?, session_of(2, c)?];
            for session in &idle {
                session.query(&format!("begin; {count}"))?;
            }
            run_as(0, a, &transfer(1, 2, 1))?;
            a.kill9_all()?;
            await_writer(cluster, 0, b)?;
            ensure!(idle[0].query("commit").is_err(), "the blocker has survived");
            idle[1].query("commit")?;
            await_answer(cluster, &[b, c], STATE, "99 101 100 100 100 100|11")?;
            let events = b.order(&["events", "-o", "json"])?;
            ensure!(
                events.contains("held up the election of a home"),
                "{events}"
            );
            Ok(())
        },
    )
}
