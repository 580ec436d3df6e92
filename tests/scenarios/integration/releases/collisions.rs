//! An upgrade from 0.2.0, which has no flow control, after all nodes have written rows that collide.

use super::{await_modules, set_up, start_upgraded};
use crate::ASSEMBLY_MAX;
use crate::writes::await_checked;
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

const SCHEMA: &str = "
    create table booking (id int primary key, seat int unique); insert into booking select i, i from generate_series(1, 30) as i;
    insert into booking (id) select generate_series(100, 105);
    create table tally (id int primary key, n int not null); comment on column tally.n is '@merge(add)'; insert into tally values (1, 0);
    create table audit (id bigserial primary key);
    create function book() returns void language plpgsql as 'declare who int := 1 + random() * 29; begin
        update tally set n = n + 1; insert into audit default values;
        begin update booking set seat = 1 + random() * 44 where id = who; exception when unique_violation or deadlock_detected then null; end;
    end'";

fn start_load(nodes: &[&Node]) -> Result<Load> {
    let mut load = Load::default();
    for node in nodes {
        load.repeat(node, ("collide", "select book();"), Rate::PerSecond(5))?;
    }
    Ok(load)
}

#[test]
fn collisions_from_before_the_stop_are_settled_after_the_upgrade() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, ..] = cluster.each::<3>()?;
        all.iter()
            .try_for_each(|node| set_up(cluster, node, "c45505d", 3))?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SCHEMA)?;
        let load = start_load(&all)?;
        await_answer(cluster, &all, "select n > 20 from tally", "t")?;
        for node in all {
            cluster.net.isolate(node.name())?;
        }
        // The load is random, and may not collide in so short a time.
        for (index, node) in all.into_iter().enumerate() {
            for (writer, id) in [(node, 100 + index), (all[(index + 1) % 3], 103 + index)] {
                let seat = 100 + index;
                writer.application_sql(&format!(
                    "update booking set seat = {seat} where id = {id}"
                ))?;
            }
        }
        await_answer(cluster, &all, "select n > 40 from tally", "t")?;
        load.stop()?;
        // That release's servers don't shut down while their peers are cut off.
        all.iter().try_for_each(|it| it.kill9_all())?;
        cluster.net.heal()?;
        start_upgraded(cluster, &all)?;
        await_modules(cluster, &all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let load = start_load(&all)?;
        await_answer(cluster, &all, "select n > 120 from tally", "t")?;
        load.stop()?;
        await_answer(
            cluster,
            &all,
            "select n > 120, n - (select count(*) from audit) from tally",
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
