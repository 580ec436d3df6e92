//! `doctor` on a node, and on a database that is in no mesh.

use super::stage::play_watched;
use crate::RECOVERY_MAX;
use anyhow::{Context, Result, ensure};
use pgaa_core::doctor::{CheckLine, Checkup};
use pgaa_core::finding::Health;
use pgaa_harness::command::output;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

fn checkup(node: &Node, arguments: &[&str]) -> Result<Checkup> {
    let said = output(&mut node.agent_command(&[&["doctor", "-o", "json"], arguments].concat()))?;
    let checkup: Checkup = serde_json::from_slice(&said.stdout)
        .with_context(|| String::from_utf8_lossy(&said.stderr).into_owned())?;
    ensure!(
        said.status.code() == Some(checkup.health as i32),
        "{} for {:?}",
        said.status,
        checkup.health
    );
    Ok(checkup)
}

/// The checks that don't pass, except those that depend on the machine of the tests.
fn failing(checkup: &Checkup) -> Vec<&str> {
    let failing = checkup
        .checks
        .iter()
        .filter(|line| line.severity > Health::Ok);
    let mut names: Vec<&str> = failing.map(|line| line.check.as_str()).collect();
    names.retain(|name| !["clocks", "disk", "memory", "server"].contains(name));
    names.dedup();
    names
}

fn line<'a>(checkup: &'a Checkup, check: &str, words: &str) -> Result<&'a CheckLine> {
    let found = checkup
        .checks
        .iter()
        .find(|line| line.check == check && line.text.contains(words));
    found.with_context(|| format!("no {check} with {words:?}: {checkup:#?}"))
}

#[test]
fn doctor_finds_what_status_does_not_and_its_remedies_work() -> Result<()> {
    play_watched(
        |_| Ok(()),
        |stage| {
            let [a, b, c] = stage.members;
            let await_failing = |expected: &[&str]| {
                let are_these = |_: &_| {
                    let checkup = checkup(b, &[])?;
                    ensure!(failing(&checkup) == expected, "{checkup:#?}");
                    Ok(())
                };
                stage.cluster.eventually(
                    RECOVERY_MAX,
                    &format!("doctor warns of {expected:?}"),
                    are_these,
                )
            };
            await_failing(&["backups"])?;
            stage.change_schema(
            "create table stock (id int primary key, n int); insert into stock select generate_series(1, 12), 0;
             create table keyless (t text not null); create unique index on keyless (t text_pattern_ops);
             create table wide (id int primary key, text text);
             create table unique_key (id int not null, note text, unique (id) include (note))",
        )?;
            crate::whole::unlogged::create_on_each(
                stage.cluster,
                "create unlogged table public.cache (id int primary key)",
            )?;
            stage.concurrently("update stock set n = 1", "update stock set n = 2")?;
            stage.await_health()?;
            // As an earlier release leaves a large object.
            b.sql("insert into pgaa.unsent_large_object select lo_create(0)")?;
            a.order(&["config", "set", "logical_decoding_work_mem=64kB"])?;
            c.sql("alter system set timezone = 'Asia/Tokyo'")?;
            c.sql("select pg_reload_conf()")?;
            b.sql("select pg_create_logical_replication_slot('forgotten', 'test_decoding')")?;
            b.application_sql("select pg_sleep(1); insert into wide select i, repeat('x', 200) from generate_series(1, 20000) as i")?;
            b.sql("select count(*) from pg_logical_slot_peek_changes('forgotten', null, null)")?;
            let lasting = [
                "keys",
                "large_objects",
                "unreplicated",
                "conflicts",
                "logical_decoding_work_mem",
                "settings",
                "slots",
                "backups",
            ];
            await_failing(&lasting)?;
            let found = checkup(b, &[])?;
            println!("{}", String::from_utf8_lossy(&b.ask(&["doctor"])?.stdout));
            ensure!(
                line(&found, "keys", "")?
                    .text
                    .ends_with("key: public.keyless")
            );
            line(&found, "conflicts", "public.stock had 12 conflicts")?;
            line(&found, "settings", "'Asia/Tokyo' on c")?;
            for (check, words) in [
                ("unreplicated", ""),
                ("logical_decoding_work_mem", ""),
                ("slots", "nobody reads"),
            ] {
                let remedy = &line(&found, check, words)?.command;
                for step in remedy.split("; ") {
                    match step.strip_prefix("pgaa-agent ") {
                        Some(command) => b.order(&command.split(' ').collect::<Vec<_>>())?,
                        None => b.sql(step)?,
                    };
                }
                // The last remedy drops the slot, which would end this warning too.
                if check == "logical_decoding_work_mem" {
                    await_failing(&[
                        "keys",
                        "large_objects",
                        "conflicts",
                        "settings",
                        "slots",
                        "backups",
                    ])?;
                }
            }
            await_failing(&["keys", "large_objects", "conflicts", "settings", "backups"])?;

            stage.hold(a, "select from stock")?;
            let is_measured = |_: &_| {
                let old = stage
                    .prometheus
                    .query("pgaa_oldest_transaction_age_seconds > 2")?;
                ensure!(old.len() == 1, "{old:?}");
                Ok(())
            };
            stage.cluster.eventually(
                RECOVERY_MAX,
                "an open transaction is measured",
                is_measured,
            )?;
            b.stop_postgres()?;
            ensure!(b.ask(&["doctor"])?.status.code() == Some(2));
            line(
                &checkup(a, &[])?,
                "settings",
                "the settings of b can't be compared",
            )
            .map(drop)
        },
    )
}

#[test]
fn doctor_says_what_a_mesh_needs_of_any_database_and_changes_nothing() -> Result<()> {
    play_unstarted(1, |cluster| {
        let [plain] = cluster.each()?;
        plain.amend(
            "postgresql.conf",
            "listen_addresses = '*'\nautovacuum = off\n",
        )?;
        plain.start_postgres()?;
        cluster.eventually(RECOVERY_MAX, "it runs", |_| {
            plain.sql_in("postgres", "create role app login").map(drop)
        })?;
        plain.sql_in("postgres", "create database shop owner app")?;
        plain.application_sql(
            "create table person (id serial primary key, mail text unique); create table \"Log\" (line text);
             create table wide (id bigint generated always as identity primary key); select lo_create(0);
             create function public.format(text, name, name) returns text language sql as 'select (1 / 0)::text'",
        )?;
        let next_xid = || plain.sql("select pg_snapshot_xmax(pg_current_snapshot())");
        let before = next_xid()?;
        let url = format!("postgresql://app@{}/shop", plain.address());
        let found = checkup(plain, &[&url])?;
        ensure!(next_xid()? == before, "it has written");
        let expected = ["settings", "keys", "constraints", "long_transactions"];
        ensure!(failing(&found) == expected, "{found:#?}");
        line(&found, "settings", "track_commit_timestamp, wal_level")?;
        line(&found, "constraints", "public.person")?;
        line(&found, "long_transactions", "can't see")?;
        ensure!(
            line(&found, "keys", "")?.command == "ALTER TABLE public.\"Log\" ADD PRIMARY KEY (...)"
        );
        let refused = output(&mut plain.agent_command(&["doctor", &format!("{url}_typo")]))?;
        ensure!(
            refused.status.code() == Some(3)
                && String::from_utf8_lossy(&refused.stderr).contains("does not exist")
        );
        Ok(())
    })
}

#[test]
fn a_job_that_keeps_failing_shows_until_its_cause_is_corrected() -> Result<()> {
    pgaa_harness::scenario::play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(crate::ASSEMBLY_MAX)?;
        a.sql_here("alter function pgaa.publish_server rename to misplaced")?;
        cluster.eventually(RECOVERY_MAX * 2, "status names the job", |_| {
            a.tells(
                "job_failing",
                "publishing the installed versions keeps failing",
            )
        })?;
        line(&checkup(a, &[])?, "status", "publish_server")?;
        a.sql_here("alter function pgaa.misplaced rename to publish_server")?;
        cluster.eventually(RECOVERY_MAX, "the job works again", |_| {
            ensure!(
                a.status()?
                    .findings
                    .iter()
                    .all(|it| it.code != "job_failing")
            );
            Ok(())
        })?;
        let checkup = checkup(a, &[])?;
        line(&checkup, "wal_sender_timeout", "no round trip is measured")?;
        line(&checkup, "slots", "is measured yet").map(drop)
    })
}
