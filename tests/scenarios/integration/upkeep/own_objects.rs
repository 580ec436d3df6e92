//! Statements that would damage pgaa's own objects, or leave an object on one node.

use super::{NOTE, NOTES, await_event, await_row, has_event, play_on};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::node::Node;

fn has_expected_objects(node: &Node) -> Result<()> {
    let (found, expected) = (
        include_str!("own_objects.sql"),
        "select * from pgaa.expected_objects()",
    );
    let different = node.sql(&format!(
        "(({found}) except {expected}) union all ({expected} except ({found}))"
    ))?;
    ensure!(
        different.is_empty(),
        "upkeep/expected_objects.sql differs in {different}"
    );
    Ok(())
}

#[test]
fn damage_is_refused_and_tuning_is_not() -> Result<()> {
    play_on(1, NOTE, |_, [a]| {
        for statement in [
            "drop trigger receive on pgaa.row_change",
            "alter table pgaa.role disable trigger all",
            "alter trigger run_change on pgaa.schema_change rename to other",
            "drop event trigger pgaa_schema_4",
            "alter event trigger pgaa_schema_1 disable",
            "drop extension pglogical cascade",
            "drop schema pglogical cascade",
            "alter schema pgaa rename to other",
            "drop index pgaa.suspects_lost",
            "alter table pgaa.heartbeat replica identity full",
            "alter table pgaa.local owner to app",
            "alter table pgaa.schema_change reset (user_catalog_table)",
            "alter function pgaa.run_change owner to app",
            "truncate pglogical.replication_set_table",
        ] {
            let outcome = format!("{:?}", a.sql(statement));
            ensure!(
                ["replication needs", "extension pglogical requires"]
                    .iter()
                    .any(|it| outcome.contains(it)),
                "{statement}: {outcome}"
            );
        }
        a.sql("alter table pgaa.suspects set (autovacuum_vacuum_scale_factor = 0.01); truncate pgaa.conflict_history;
               create index mine on pgaa.repairs (relation); drop index pgaa.mine")?;
        has_expected_objects(a)
    })
}

#[test]
fn streams_wait_for_missing_objects_until_the_agent_restores_them() -> Result<()> {
    play_on(
        2,
        "create table log (n int); insert into log values (1)",
        |cluster, all @ [a, b]| {
            b.stop_agent()?;
            b.sql_here("drop trigger receive on pgaa.stream_truncate; alter table pgaa.schema_change disable trigger all;
                    alter table pgaa.suspects drop constraint suspects_pkey; drop index pgaa.suspects_lost;
                    alter extension pglogical drop event trigger pgaa_refresh; drop event trigger pgaa_refresh")?;
            a.application_sql("truncate log; insert into log values (2)")?;
            await_row(
                cluster,
                b,
                "select where pgaa.apply_errors()::text like '%receive of pgaa.stream_truncate%'",
            )?;
            b.start_agent()?;
            await_event(cluster, b, "objects_restored")?;
            a.application_sql("alter table log add m int default 3")?;
            await_answer(cluster, &all, "table log", "2|3")?;
            ensure!(!has_event(b, "transaction_skipped")?);
            has_expected_objects(b)
        },
    )
}

#[test]
fn nothing_permanent_depends_on_a_temporary_object() -> Result<()> {
    let temporary = "create temp table staging (n int); create temp sequence counter; create type pg_temp.mood as enum ('ok');
        create function pg_temp.one() returns int language sql return 1";
    play_on(2, NOTE, |cluster, all @ [a, _]| {
        for statement in [
            "create domain batch as staging[]",
            "create table load (content staging)",
            "create table load as select 'ok'::mood",
            "alter table note add how mood",
            "alter table note alter id set default nextval('counter')",
            "create type pair as (how mood)",
            "create view load as select pg_temp.one()",
            "create function staged() returns setof staging language sql as 'table staging'",
        ] {
            a.refuses(&format!("{temporary}; {statement}"), "temporary")?;
        }
        a.application_sql(&format!(
            "{temporary}; create view mine as select pg_temp.one() from staging;
            create table later (like staging); insert into note values (1)"
        ))?;
        await_answer(cluster, &all, NOTES, "1")
    })
}
