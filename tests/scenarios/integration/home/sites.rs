//! Copies of a commit in its own site, and in another.

use super::play_with;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::copies::DEFAULT_COPIES;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use pgaa_harness::sites::across;
use std::thread;

/// With `copies = 2` alone, the neighbour would confirm long before the row has crossed the line.
#[test]
fn a_commit_returns_when_another_site_has_it() -> Result<()> {
    across(&[0, 0, 1, 0], || {
        play_with(
            "[durability]\nsites = 2\nconfirm = \"applied\"\n",
            |cluster, members, _| {
                let (here, there) = (members[0], members[2]);
                here.application_sql("create table note (id int primary key)")?;
                cluster.eventually(RECOVERY_MAX, "the other site counts", |_| {
                    ensure!(
                        here.status()?
                            .findings
                            .iter()
                            .all(|it| it.code != "copies_missing")
                    );
                    Ok(())
                })?;
                for id in 1..=10 {
                    here.application_sql(&format!("insert into note values ({id})"))?;
                    let found = there.sql("select count(*) from note")?;
                    ensure!(found == id.to_string(), "{found} of {id} rows have arrived");
                }
                let doctor = String::from_utf8(here.ask(&["doctor"])?.stdout)?;
                ensure!(
                    doctor.contains("without site0, 1 of 3 votes remain: no home"),
                    "{doctor}"
                );
                cluster.net.isolate(there.name())?;
                here.application_sql("insert into note values (11)")?;
                cluster
                    .eventually(RECOVERY_MAX, "status says so", |_| {
                        here.tells("copies_missing", "site")
                    })
                    .map(drop)
            },
        )
    })
}

#[test]
fn by_default_a_commit_waits_for_its_own_site_alone() -> Result<()> {
    across(&[0, 0, 1], || {
        play_unstarted(3, |cluster| {
            let nodes @ [a, b, far] = cluster.each()?;
            for node in nodes {
                node.amend_agent(DEFAULT_COPIES)?;
            }
            cluster.boot(&nodes)?;
            cluster.await_assembly(ASSEMBLY_MAX)?;
            cluster.change_schema("create table note (id int primary key)")?;
            cluster.eventually(RECOVERY_MAX, "status says what counts", |_| {
                let said = a.ask(&["status"])?.stdout;
                let said = String::from_utf8(said)?
                    .split_whitespace()
                    .collect::<Vec<_>>()
                    .join(" ");
                for words in [
                    "commits return when 2 nodes have them",
                    "the loss of the site site0 would cost this node's commits of the last",
                ] {
                    ensure!(said.contains(words), "{said}");
                }
                Ok(())
            })?;
            ensure!(
                far.status()?.durability.is_none()
                    && far.sql("show synchronous_standby_names")?.is_empty()
            );

            // The other site has the commit, but that doesn't count. Without its agent, nothing ends the wait.
            let session = Session::open(a)?;
            a.stop_agent()?;
            cluster.net.cut(a.name(), b.name())?;
            thread::scope(|scope| {
                let commit =
                    scope.spawn(move || session.query("insert into note values (1)").map(drop));
                let arrived = await_answer(cluster, &[far], "select count(*) from note", "1");
                let waiting =
                    a.sql("select count(*) from pg_stat_activity where wait_event = 'SyncRep'");
                a.start_agent()?;
                commit.join().expect("it does not panic").and(arrived)?;
                ensure!(waiting? == "1", "it has not waited");
                Ok(())
            })?;
            cluster.eventually(RECOVERY_MAX, "status misses the copy", |_| {
                a.tells("copies_missing", "b confirms nothing")
            })?;
            cluster.net.heal()?;
            a.order(&["config", "set", "durability.copies=1"])?;
            cluster.eventually(RECOVERY_MAX, "commits wait for nobody", |_| {
                ensure!(b.sql("show synchronous_standby_names")?.is_empty());
                Ok(())
            })?;
            await_answer(cluster, &nodes, "select count(*) from note", "1")
        })
    })
}
