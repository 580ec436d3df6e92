//! Waits that a timer would end much later than the event that should end them.

use crate::{NEVER, await_true, report, seconds_of};
use anyhow::{Result, ensure};
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use std::thread::sleep;
use std::time::Duration;

pub fn measure() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        all.iter()
            .try_for_each(|node| node.amend_agent("[durability]\ncopies = 2\n"))?;
        cluster.boot(&all)?;
        cluster.await_assembly(NEVER)?;
        cluster.change_schema("create table note (id int primary key)")?;
        cluster.eventually(NEVER, "commits wait for another node", |_| {
            ensure!(a.status()?.durability.is_some_and(|it| it.copies == 2));
            Ok(())
        })?;
        let show = |what, seconds: f64, goal| report(what, &format!("{seconds:.2} s"), goal);

        let commits = || {
            (0..10).try_for_each(|_| {
                a.sql_in("postgres", "create table t (i int); drop table t")
                    .map(drop)
            })
        };
        show(
            "a commit in another database, copies = 2",
            seconds_of(commits)? / 10.0,
            "0.4 s",
        );

        let (first, second) = (Session::open(a)?, Session::open(b)?);
        second.query("alter table note add one int")?;
        first.query("alter table note add two int")?;
        show(
            "a schema change right after another node's",
            seconds_of(|| second.query("alter table note add three int"))?,
            "1 s",
        );

        cluster.net.isolate(c.name())?;
        first.query("insert into note values (1)")?;
        sleep(Duration::from_secs(60));
        cluster.net.heal()?;
        show(
            "first row after a minute without network",
            seconds_of(|| await_true(c, "exists (table note)"))?,
            "2 s",
        );

        c.freeze()?;
        first.query("delete from note")?;
        sleep(Duration::from_secs(20));
        c.thaw()?;
        show(
            "first row after a machine was paused",
            seconds_of(|| await_true(c, "not exists (table note)"))?,
            "2 s",
        );
        Ok(())
    })
}
