//! Statements that change nothing need no schema lease.

use super::play_on;
use anyhow::Result;
use pgaa_harness::answers::await_answer;
use pgaa_harness::session::Session;

const START: &str = "create schema if not exists shop; create extension if not exists citext; create sequence if not exists shop.number;
    create table if not exists note (id int primary key); create index if not exists by_id on note (id);
    alter table note add if not exists body text, drop if exists old, drop constraint if exists old;
    create materialized view if not exists total as select 1; drop schema if exists old";

#[test]
fn an_application_starts_beside_another_nodes_migration() -> Result<()> {
    play_on(2, START, |cluster, all @ [a, b]| {
        let job = Session::open(a)?;
        job.query("begin; create table report (id int)")?;
        b.application_sql(START)?;
        b.refuses("set statement_timeout = '3s'; alter table note add if not exists body text, add if not exists more int", "statement timeout")?;
        job.query("drop table note; commit")?;
        cluster.await_schema(a)?;
        b.application_sql(&format!("{START}; insert into note values (1, 'one')"))?;
        await_answer(cluster, &all, "table note", "1|one")
    })
}
