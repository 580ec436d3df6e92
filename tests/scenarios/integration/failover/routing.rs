//! The packaged HAProxy finds a server that takes writes, whatever else is wrong.

use super::{home, moved, others, while_all_write};
use crate::home::await_home;
use crate::seconds;
use anyhow::{Result, ensure};
use pgaa_harness::session::Session;
use std::thread::sleep;

#[test]
fn the_last_node_gets_the_writes_without_a_majority() -> Result<()> {
    while_all_write(|cluster, (members, _), writers| {
        members[..2].iter().try_for_each(|it| it.kill9_all())?;
        let since = writers.clocks.mono();
        cluster
            .eventually(seconds(60), "writes succeed", |_| {
                writers.progress(since, 50)
            })
            .map(drop)
    })
}

#[test]
fn one_writer_stays_during_a_migration_and_moves_when_its_agent_is_stopped() -> Result<()> {
    while_all_write(|cluster, (members, _), writers| {
        members[0].order(&["config", "set", "writes.mode=home"])?;
        let first = await_home(cluster, members)?;
        first.application_sql("create table numbered (id serial primary key)")?;
        let migration = Session::open(first)?;
        migration.query("begin; drop table numbered")?;
        // Longer than the interval at which the agent reads the catalog.
        for _ in 0..20 {
            sleep(seconds(1));
            ensure!(first.status()?.node.postgres_error.is_none());
        }
        migration.query("commit")?;
        ensure!(home(members)?.name() == first.name());

        // As VACUUM FULL does.
        let maintenance = Session::open_as_admin(first)?;
        maintenance.query("begin; lock pgaa.heartbeat")?;
        for _ in 0..15 {
            sleep(seconds(1));
            ensure!(home(members)?.name() == first.name());
        }
        first.tells("observation_blocked", "PostgreSQL commits")?;
        maintenance.query("commit")?;

        first.kill9_agent()?;
        let rest = others(members, first);
        await_home(cluster, &rest)?;
        moved(cluster, &rest, &writers)
    })
}
