//! What an author had seen depends on positions in the WAL, also where commit times have another order.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::Result;
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::scenario::play_unstarted;
use std::thread::sleep;

#[test]
fn a_commit_after_the_clock_was_set_back_is_concurrent_like_any_other() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, _] = cluster.each()?;
        a.shift_clock(0.0)?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table hits (id int primary key, n int not null); comment on column hits.n is '@merge(add)'")?;
        let upsert = |n: u32| {
            format!(
                "insert into hits values (1, {n}) on conflict (id) do update set n = hits.n + {n}"
            )
        };
        cluster.net.isolate("b")?;
        // A shift takes up to a second.
        for (shift, statement) in [(-30.0, upsert(1)), (0.0, "select".to_owned())] {
            a.shift_clock(shift)?;
            sleep(seconds(2));
            a.application_sql(&statement)?;
        }
        b.application_sql(&upsert(10))?;
        cluster.net.heal()?;
        await_admin_answer(
            cluster,
            &cluster.all(),
            "select n, (select count(*) from pgaa.repairs) from hits",
            "11|0",
        )
    })
}
