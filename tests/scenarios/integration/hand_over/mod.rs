//! The hand-over of homes that no lease enforces: whoever takes a site's writes over first has all that the site wrote.

pub mod two_sites;

use crate::{RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::failover::home::HomePace;
use pgaa_harness::session::Session;
use pgaa_harness::tenants::RESET;
use std::thread::sleep;
use two_sites::{Load, Routing, TwoSites, play};

/// Blocks the changes of tenant 0 on a server for as long as the session lives.
fn block_tenant(sites: &TwoSites<'_>, server: usize) -> Result<Session> {
    let found = std::cell::OnceCell::new();
    sites
        .cluster
        .eventually(RECOVERY_MAX, "the tenant is locked", |_| {
            let session = Session::open_as_admin(sites.servers[server])?;
            // A lock across nodes would stop the writer instead of the stream.
            session.query("set pgaa.row_locks = off")?;
            session.query("begin; select from tenant where id = 0 for update")?;
            found.get_or_init(|| session);
            Ok(())
        })?;
    found
        .into_inner()
        .ok_or_else(|| anyhow::anyhow!("no session"))
}

/// Site 0 writes on this server for a while, and the other one says no to it.
fn ensure_stays(sites: &TwoSites<'_>, load: &Load, server: usize) -> Result<()> {
    for _ in 0..8 {
        sleep(seconds(1));
        sites.await_on(load, 0, server)?;
        ensure!(
            sites.probe(0, 1 - server, "/home/site/site0")? != "200",
            "both servers say yes"
        );
    }
    Ok(())
}

#[test]
fn planned_stops_lose_no_commit_and_leave_the_other_site_alone() -> Result<()> {
    play("", |sites| {
        let [near, far] = sites.servers;
        let load = sites.start_load(Routing::BySite)?;
        sites.with_restarts(|| near.ask_within(120, &["node", "restart"]))??;
        sites.await_on(&load, 0, 0)?;

        near.stop_agent()?;
        sites.await_on(&load, 0, 1)?;
        let status = String::from_utf8(far.ask(&["status"])?.stdout)?;
        ensure!(
            status.contains("b stands in for the site site0"),
            "{status}"
        );
        near.start_agent()?;
        sites.await_on(&load, 0, 0)?;

        let [moved, other] = sites.ensure_whole(load)?;
        ensure!(moved.commits.iter().any(|it| it.server == far.address()));
        ensure!(
            other.commits.iter().all(|it| it.server == far.address()),
            "{other}"
        );
        ensure!(other.errors.is_empty(), "{:?}", other.errors);
        sites.write(RESET)?;
        let load = sites.start_load(Routing::BySite)?;
        near.order(&["node", "leave"])?;
        sites.await_on(&load, 0, 1)?;
        let left = near.ask_within(130, &["wait", "--for=left", "--timeout=120s"])?;
        ensure!(left.status.success(), "{left:?}");
        sites.await_on(&load, 0, 1)?;
        load.stop()?
            .iter()
            .try_for_each(|log| log.check(|query| far.application_sql(query)))
    })
}

#[test]
fn a_server_that_returns_gets_its_site_back_only_when_it_has_caught_up() -> Result<()> {
    play("", |sites| {
        let near = sites.servers[0];
        let mut load = sites.start_load(Routing::BySite)?;
        near.stop_postgres()?;
        sites.await_stand_in(&load)?;
        sites
            .cluster
            .net
            .cut(near.name(), sites.servers[1].name())?;
        near.start_postgres()?;
        // It reaches the witness and its balancer, but not the stand-in.
        ensure_stays(sites, &load, 1)?;
        let lock = block_tenant(sites, 0)?;
        sites.cluster.net.heal()?;
        ensure_stays(sites, &load, 1)?;
        for _ in 0..3 {
            sites.restart_balancer(&mut load, 0)?;
            sleep(seconds(3));
            sites.await_on(&load, 0, 1)?;
        }
        // Without a name, each server answers for the home of its own site.
        ensure!(sites.probe(0, 0, "/home/site")? != "200");
        ensure!(sites.probe(1, 1, "/home/site")? == "200");
        drop(lock);
        sites.await_on(&load, 0, 0)?;
        ensure!(sites.probe(0, 0, "/home/site")? == "200");
        sites.ensure_whole(load).map(drop)
    })
}

#[test]
fn home_move_waits_for_the_backlog_of_the_new_home() -> Result<()> {
    play("", |sites| {
        let [a, b] = sites.servers;
        b.ask_within(60, &["home", "move", "a"])?;
        let load = sites.start_load(Routing::OneHome)?;
        sites.await_on(&load, 1, 0)?;
        let lock = block_tenant(sites, 1)?;
        let refused = a.ask_within(90, &["home", "move", "b"])?;
        let said = String::from_utf8_lossy(&refused.stderr);
        ensure!(
            !refused.status.success() && said.contains("b has yet to apply changes of a"),
            "{refused:?}"
        );
        sites.await_on(&load, 0, 0)?;
        drop(lock);
        for (name, server) in [("b", 1), ("a", 0)] {
            let moved = a.ask_within(90, &["home", "move", name])?;
            ensure!(moved.status.success(), "{moved:?}");
            ensure!(
                sites.probe(0, server, "/home")? == "200"
                    && sites.probe(0, 1 - server, "/home")? != "200"
            );
            sites.await_on(&load, 0, server)?;
            sites.await_on(&load, 1, server)?;
        }
        sites.ensure_whole(load).map(drop)
    })
}

#[test]
fn a_site_that_is_cut_off_keeps_writing_also_across_a_restart() -> Result<()> {
    play("", |sites| {
        let [near, far] = sites.servers;
        let load = sites.start_load(Routing::BySite)?;
        sites.cut_site(0)?;
        sleep(HomePace::SLOW.majority_min());
        sites.await_on(&load, 0, 0)?;
        near.stop_agent()?;
        near.stop_postgres()?;
        near.start_postgres()?;
        near.start_agent()?;
        sleep(seconds(3));
        sites.await_on(&load, 0, 0)?;
        ensure!(
            far.status()?.home.sites["site0"].is_none(),
            "a stand-in that nobody asks for"
        );
        sites.cluster.net.heal()?;
        ensure_stays(sites, &load, 0)?;
        let logs = sites.ensure_whole(load)?;
        for (log, server) in logs.iter().zip(sites.servers) {
            ensure!(
                log.commits.iter().all(|it| it.server == server.address()),
                "{log}"
            );
        }
        Ok(())
    })
}

#[test]
fn unsent_commits_that_conflict_with_the_stand_in_are_incidents() -> Result<()> {
    play("", |sites| {
        let [near, far] = sites.servers;
        let load = sites.start_load(Routing::BySite)?;
        sites
            .cluster
            .net
            .partition(&[&[near.name()], &[far.name(), sites.witness.name()]])?;
        sleep(seconds(2));
        near.kill9_all()?;
        sites.await_on(&load, 0, 1)?;
        // The application writes on the stand-in, which lacks its last commits.
        sleep(seconds(2));
        let [lossy, whole] = load.stop()?;
        sites.cluster.net.heal()?;
        near.start_postgres()?;
        near.start_agent()?;
        sites.await_rest()?;
        ensure!(sites.check(&lossy).is_err(), "nothing has conflicted");
        sites.check(&whole)?;
        for server in sites.servers {
            sites
                .cluster
                .eventually(RECOVERY_MAX, "status shows it", |_| {
                    server.tells("writes_lost", "")
                })?;
        }
        // Only rows of that tenant have conflicted, and an invoice that lost can be read.
        let lost = "select bool_and(coalesce(remote_tuple ->> 'tenant', remote_tuple ->> 'id') = '0'),
                           bool_or(object_name = 'invoice' and remote_tuple ->> 'request' is not null)
                      from pgaa.conflict_history
                     where concurrent and 'public.' || object_name in (select relation from pgaa.open_incidents() where kind = 'conflict')";
        ensure!(
            near.sql(lost)? == "t|t",
            "{}",
            near.order(&["conflict", "show"])?
        );
        far.order(&["conflict", "accept", "--all"])?;
        sites
            .cluster
            .eventually(RECOVERY_MAX, "all are decided", |_| {
                ensure!(near.sql("select count(*) from pgaa.open_incidents()")? == "0");
                Ok(())
            })?;
        Ok(())
    })
}

#[test]
fn a_server_that_lacks_the_commits_of_a_lost_stand_in_waits_until_it_is_forced() -> Result<()> {
    play("", |sites| {
        let [near, far] = sites.servers;
        let load = sites.start_load(Routing::BySite)?;
        near.stop_postgres()?;
        sites.await_stand_in(&load)?;
        far.kill9_all()?;
        near.start_postgres()?;
        sites
            .cluster
            .eventually(RECOVERY_MAX, "status says why", |_| {
                near.tells("no_home", "the site site0")
            })?;
        let commits = load.tenants[0].log().commits.len();
        sleep(HomePace::SLOW.majority_min());
        ensure!(
            load.tenants[0].log().commits.len() == commits,
            "it has written on stale rows"
        );

        near.order(&["home", "move", "a", "--force"])?;
        sites.await_on(&load, 0, 0)?;
        sites.await_on(&load, 1, 0)?;
        load.stop()?;
        far.start_postgres()?;
        far.start_agent()?;
        sites
            .cluster
            .eventually(RECOVERY_MAX, "the loss shows", |_| {
                far.tells("writes_lost", "")
            })?;
        Ok(())
    })
}
