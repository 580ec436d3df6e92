//! What used to be valid is copied, and what can't be copied is found first.

use super::{join, mesh};
use crate::resync::{drop_slot, slot, was_recreated};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::scenario::play_unstarted;
use std::thread::sleep;

#[test]
fn rows_are_copied_although_their_checks_have_expired() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        mesh(cluster, 1)?;
        a.application_sql(
            "create domain future as timestamptz check (value > now());
             create table offer (id int primary key, ends timestamptz check (ends > now()), due future);
             insert into offer values (1, now() + '1 s', now() + '1 s')",
        )?;
        sleep(seconds(1));
        join(cluster, b)?;
        ensure!(b.sql("select count(*) from offer where ends < now()")? == "1");
        b.refuses(
            "insert into offer values (2, '2001-01-01', null)",
            "offer_ends_check",
        )?;
        b.refuses(
            "insert into offer values (2, null, '2001-01-01')",
            "future_check",
        )
    })
}

#[test]
fn an_extension_that_needs_preloading_is_named_on_both_nodes_before_the_copy() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        a.amend(
            "postgresql.conf",
            "shared_preload_libraries = 'pg_cron'\ncron.database_name = 'shop'\n",
        )?;
        mesh(cluster, 1)?;
        a.sql("create extension pg_cron")?;
        cluster.boot(&[b])?;
        cluster.eventually(RECOVERY_MAX, "both name the extension", |_| {
            for node in [a, b] {
                let shown = String::from_utf8(node.ask(&["status"])?.stdout)?;
                ensure!(shown.contains("pg_cron"), "{shown}");
            }
            Ok(())
        })?;
        ensure!(!b.agent_log().contains("joining: copying"));
        Ok(())
    })
}

#[test]
fn an_extension_that_resets_the_search_path_joins_and_resynchronises() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        mesh(cluster, 1)?;
        a.sql("create extension postgis_topology cascade")?;
        a.sql("create table place (id int primary key, spot geometry); insert into place values (1, 'POINT(1 2)')")?;
        join(cluster, b)?;
        ensure!(b.sql("select st_astext(spot) from place")? == "POINT(1 2)");
        drop_slot(a, &slot(a, b)?)?;
        was_recreated(cluster, b)?;
        ensure!(b.sql("select st_astext(spot) from place")? == "POINT(1 2)");
        Ok(())
    })
}

/// A founder with data is ready before it takes its ordinal, so a slow task can still store that it has none.
#[test]
fn a_founder_with_data_keeps_its_ordinal() -> Result<()> {
    play_unstarted(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.provision(&[a])?;
        a.start_postgres()?;
        cluster.eventually(seconds(30), "a has a database", |_| {
            a.sql_in("postgres", "create database shop").map(drop)
        })?;
        a.sql("create table note (id int primary key); insert into note values (1)")?;
        a.hold("ordinal_read")?;
        a.start_agent()?;
        cluster.eventually(ASSEMBLY_MAX, "a has taken its ordinal", |_| {
            ensure!(a.is_held("ordinal_read") && a.agent_log().contains("take ordinal 1"));
            ensure!(a.status()?.node.gate_open);
            Ok(())
        })?;
        a.let_go("ordinal_read")?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql("alter table note add text text")?;
        let ordinal = a.sql("select ordinal from pgaa.local")?;
        ensure!(ordinal == "1", "the server has the ordinal {ordinal:?}");
        Ok(())
    })
}

/// A founder with data is ready before it has put its tables into the replication set and taken its ordinal.
#[test]
fn nobody_copies_a_founder_that_has_yet_to_prepare_its_data() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.provision(&[a])?;
        a.start_postgres()?;
        cluster.eventually(seconds(30), "a has a database", |_| {
            a.sql_in("postgres", "create database shop").map(drop)
        })?;
        // The limits are those of a range, as after a restore.
        a.sql(
            "create table note (id int primary key generated always as identity (minvalue 16777217 maxvalue 33554431));
             insert into note default values",
        )?;
        a.hold("add_table")?;
        a.start_agent()?;
        cluster.boot(&[b])?;
        cluster.eventually(seconds(60), "b waits for the founder", |_| {
            ensure!(a.is_held("add_table") && b.agent_log().contains("still forming"));
            Ok(())
        })?;
        a.let_go("add_table")?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let copied = b.sql("select id from note")?;
        ensure!(copied == "16777217", "b has {copied:?}");
        for (node, expected) in [(a, "16777218"), (b, "33554433")] {
            let key = node.sql("insert into note default values returning id")?;
            ensure!(key == expected, "{} took {key}", node.name());
        }
        Ok(())
    })
}
