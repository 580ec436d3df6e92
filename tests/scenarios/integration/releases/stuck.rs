//! The upgrade frees the streams that statements have stopped in 0.4.0.

use super::{await_health, set_up, upgrade_stopped};
use crate::receiver::ensure_stream_sufficed;
use crate::spool::fallback::fail_batch_beside;
use crate::upkeep::interrupted::{PARTITIONS, interrupt};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::scenario::play_unstarted;

#[test]
fn a_failed_batch_and_a_finalized_detach_arrive_after_the_upgrade() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        all.iter()
            .try_for_each(|node| set_up(cluster, node, "c364406", 2))?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(&format!("create table item (id int primary key, body text); create table log (id int); {PARTITIONS}"))?;
        fail_batch_beside(a, "truncate log", "insert into log values (1)")?;
        cluster.eventually(RECOVERY_MAX, "the sender fails", |_| {
            ensure!(
                b.status()?
                    .findings
                    .iter()
                    .any(|it| it.text.contains("could not map"))
            );
            Ok(())
        })?;
        interrupt(
            a,
            "table event",
            "alter table event detach partition event_old concurrently",
        )?;
        a.application_sql(
            "alter table event detach partition event_old finalize; drop table event_old",
        )?;
        upgrade_stopped(cluster, &all)?;
        await_answer(cluster, &all, "select * from log, event", "1|11")?;
        await_health(cluster, &all)?;
        ensure_stream_sufficed(&all)
    })
}
