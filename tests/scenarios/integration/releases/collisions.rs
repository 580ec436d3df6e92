//! An upgrade from 0.2.0, which has no flow control, while all nodes write rows that collide.

use super::{set_up, upgrade};
use crate::writes::await_checked;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::scenario::play_unstarted;
use std::thread::sleep;

const SCHEMA: &str = "
    create table booking (id int primary key, seat int unique); insert into booking select i, i from generate_series(1, 30) as i;
    insert into booking (id) select generate_series(100, 105);
    create table tally (id int primary key, n int not null); comment on column tally.n is '@merge(add)'; insert into tally values (1, 0);
    create table audit (id bigserial primary key);
    create function book() returns void language plpgsql as 'declare who int := 1 + random() * 29; begin
        update tally set n = n + 1; insert into audit default values;
        begin update booking set seat = 1 + random() * 44 where id = who; exception when unique_violation or deadlock_detected then null; end;
    end'";

#[test]
fn a_mesh_upgrades_under_a_colliding_load() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, ..] = cluster.each::<3>()?;
        all.iter()
            .try_for_each(|node| set_up(cluster, node, "c45505d", 3))?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SCHEMA)?;
        let mut loads: [Load; 3] = Default::default();
        for (node, load) in all.into_iter().zip(&mut loads) {
            load.repeat(node, ("collide", "select book();"), Rate::PerSecond(3))?;
        }
        for (index, node) in all.into_iter().enumerate() {
            cluster.net.isolate(node.name())?;
            // The load is random, and may not collide in so short a time.
            for (writer, id) in [(node, 100 + index), (all[(index + 1) % 3], 103 + index)] {
                let seat = 100 + index;
                writer.application_sql(&format!(
                    "update booking set seat = {seat} where id = {id}"
                ))?;
            }
            sleep(seconds(3));
            cluster.net.heal()?;
            upgrade(node)?;
        }
        for (node, load) in all.into_iter().zip(&mut loads) {
            std::mem::take(load).stop()?;
            cluster.eventually(seconds(60), "status asks for a restart", |_| {
                node.tells("restart_pending", "shared_preload_libraries")
            })?;
            let restarted = node.ask_within(200, &["node", "restart"])?;
            ensure!(restarted.status.success(), "{restarted:?}");
            load.repeat(node, ("collide", "select book();"), Rate::PerSecond(3))?;
        }
        loads.into_iter().try_for_each(Load::stop)?;
        await_answer(
            cluster,
            &all,
            "select n > 50, n - (select count(*) from audit) from tally",
            "t|0",
        )?;
        await_checked(cluster, &all)?;
        ensure!(
            a.sql("select count(*) > 0 from pgaa.incident")? == "t",
            "nothing has collided"
        );
        ensure!(
            a.status()?.flow.max_lag_s == 0,
            "the upgrade has turned flow control on"
        );
        a.order(&["verify"]).map(drop)
    })
}
