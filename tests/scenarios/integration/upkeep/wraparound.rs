//! Servers that have used more than 2³² transaction IDs.

use crate::ASSEMBLY_MAX;
use crate::judge::wrap_around;
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::scenario::play_unstarted;

const SCHEMA: &str = "create table profile (id int primary key, town text, mood text);
    comment on table profile is '@merge(columns)'; insert into profile values (1, 'first', 'first');
    create table hits (id int primary key, n int not null, last text); comment on column hits.n is '@merge(add)'";

#[test]
fn rows_that_vacuum_has_frozen_during_a_partition_are_merged() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        wrap_around(cluster)?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SCHEMA)?;
        cluster.net.cut("a", "b")?;
        b.application_sql("update profile set town = 'earlier', mood = 'earlier'; insert into hits values (1, 1, 'earlier')")?;
        a.application_sql(
            "update profile set town = 'later'; insert into hits values (1, 10, 'later')",
        )?;
        for node in all {
            node.application_sql("vacuum (full, freeze) profile, hits")?;
        }
        cluster.net.heal()?;
        await_answer(
            cluster,
            &all,
            "select town, mood, n, last from profile, hits",
            "later|earlier|11|later",
        )?;
        for node in all {
            ensure!(node.sql("select count(*) from pgaa.repairs")? == "0");
        }
        Ok(())
    })
}

#[test]
fn an_older_delete_does_not_remove_a_row_that_vacuum_has_frozen() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        wrap_around(cluster)?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table note (id int primary key, body text); insert into note values (1, 'first'), (2, 'first'), (3, 'first')")?;
        cluster.net.cut("a", "b")?;
        b.application_sql("update note set body = 'earlier' where id = 3")?;
        b.application_sql("delete from note")?;
        a.application_sql("update note set body = 'later' where id <> 2")?;
        // A heartbeat in progress may hold the horizon back.
        for _ in 0..2 {
            a.application_sql("vacuum (freeze) note")?;
        }
        cluster.net.heal()?;
        await_answer(
            cluster,
            &all,
            "select id, body from note order by id",
            "1|later 3|later",
        )
    })
}
