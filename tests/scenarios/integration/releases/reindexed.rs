//! The upgrade heals what `REINDEX` has done to a mesh of 0.2.0.

use super::{await_health, set_up, upgrade_stopped};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;

#[test]
fn a_node_that_reindex_has_stopped_sends_everything_after_the_upgrade() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        all.iter()
            .try_for_each(|node| set_up(cluster, node, "c45505d", 2))?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table note (id int primary key)")?;
        let open = Session::open(a)?;
        open.query("begin; insert into note values (1)")?;
        a.sql("reindex schema pgaa")?;
        open.query("commit; insert into note values (2)")?;
        b.application_sql("insert into note values (3)")?;
        cluster.eventually(RECOVERY_MAX, "the sender fails", |_| {
            ensure!(a.portrait().contains("file \"base/"));
            Ok(())
        })?;
        ensure!(b.application_sql("table note")? == "3");
        upgrade_stopped(cluster, &all)?;
        await_answer(cluster, &all, "select id from note order by 1", "1 2 3")?;
        await_health(cluster, &all)
    })
}
