//! What an earlier release has left different is reported, and only an operator decides it.

use super::{await_diverged, await_ok, await_rows};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::{Cluster, built_agent};
use pgaa_harness::node::Node;
use pgaa_harness::release;
use pgaa_harness::scenario::play_unstarted;

/// The last release that replicates only the inserts of such tables.
const RELEASE: &str = "e6dc4b3";

const SCHEMA: &str = "
    create table link (id int not null unique);
    create table log (id int);
    create table captured (id int primary key);
    alter table captured replica identity full;
    create table same (id int);
    insert into same values (1), (2), (3);
    create materialized view counted as select count(*) from same;
    insert into link table same; insert into log table same; insert into captured table same";

#[test]
fn tables_that_differ_from_before_an_upgrade_wait_for_the_operator() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        for node in all {
            release::install(node, &release::built(RELEASE)?.join("pgaa-agent"))?;
            node.configure_agent(&cluster.config(2))?;
        }
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SCHEMA)?;
        upgrade(cluster, b)?;
        cluster.eventually(RECOVERY_MAX, "b waits for a", |_| {
            b.tells("inserts_only", "public.link")
        })?;
        b.tells("no_primary_key", "public.log")?;
        b.application_sql("delete from link where id = 1; delete from log where id = 1; delete from captured where id = 1;
            insert into same values (4); refresh materialized view counted")?;
        await_rows(cluster, &[a], "same", "(1) (2) (3) (4)")?;
        ensure!(
            a.sql(
                "select error_message from pgaa.conflict_history where error_message ~ 'row_change|view_refresh'"
            )?
            .is_empty()
        );
        upgrade(cluster, a)?;
        for table in ["link", "log", "captured"] {
            await_diverged(cluster, &all, &format!("public.{table}"))?;
            // The usual rule would bring the deleted row back.
            a.ask(&["verify", "--repair", table])?;
            a.application_sql(&format!("delete from {table} where id = 2"))?;
            await_rows(cluster, &[a], table, "(1) (3)")?;
            await_rows(cluster, &[b], table, "(3)")?;
            cluster.eventually(RECOVERY_MAX, "b is chosen", |_| {
                a.order(&["verify", "--repair", "--from", "b", table])
                    .map(drop)
            })?;
            await_rows(cluster, &all, table, "(3)")?;
        }
        b.application_sql("refresh materialized view counted")?;
        await_rows(cluster, &all, "counted", "(4)")?;
        await_ok(cluster, &all)
    })
}

fn upgrade(cluster: &Cluster, node: &Node) -> Result<()> {
    release::install(node, &built_agent()?)?;
    node.stop_agent()?;
    node.start_agent()?;
    cluster.eventually(RECOVERY_MAX, "it asks for a restart", |_| {
        node.tells("restart_pending", "shared_preload_libraries")
    })?;
    node.stop_postgres()?;
    node.start_postgres()?;
    cluster.await_assembly(RECOVERY_MAX).map(drop)
}
