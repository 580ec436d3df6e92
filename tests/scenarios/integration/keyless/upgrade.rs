//! What an earlier release has left different is reported, and only an operator decides it.

use super::{await_diverged, await_ok, await_rows};
use crate::releases::{set_up, upgrade_stopped};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::Result;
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
            set_up(cluster, node, RELEASE, 2)?;
        }
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SCHEMA)?;
        b.application_sql(
            "delete from link where id = 1; delete from log where id = 1; delete from captured where id = 1;
             insert into same values (4)",
        )?;
        await_rows(cluster, &[a], "same", "(1) (2) (3) (4)")?;
        await_rows(cluster, &[a], "log", "(1) (2) (3)")?;
        upgrade_stopped(cluster, &all)?;
        cluster.await_assembly(RECOVERY_MAX)?;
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
