//! A blocked stream holds up the streams that depend on it. Status names the first cause.

use super::{Session, edge, ensure_nothing_recorded, play_with};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::node::Node;
use std::thread::sleep;

const NOTES: &str = "select id, n from note order by id";

/// Longer than a late edge takes to get a finding.
const OBSERVED_SECONDS: u32 = 20;

fn blames_nothing_on(node: &Node, innocent: &Node) -> Result<()> {
    for finding in node.status()?.findings {
        let mut words = finding.text.split(|letter: char| !letter.is_alphanumeric());
        let is_blame = finding.code == "large_transaction" || finding.code == "edge_down";
        ensure!(
            !(is_blame && words.any(|word| word == innocent.name())),
            "{}: {finding:?}",
            node.name()
        );
    }
    Ok(())
}

#[test]
fn an_edge_that_waits_names_the_blocked_one() -> Result<()> {
    let schema = "create table note (id int primary key, n int); insert into note values (1, 0)";
    play_with(schema, |cluster, all @ [a, b, c]| {
        let lock = Session::open(c)?;
        lock.query("begin; select from note for update")?;
        a.application_sql("update note set n = 1")?;
        await_answer(cluster, &[b], NOTES, "1|1")?;
        b.application_sql("insert into note values (2, 1)")?;
        cluster.eventually(RECOVERY_MAX, "status names the first cause", |_| {
            c.tells("apply_blocked", "on public.note that role app")?;
            let edge = edge(c, b)?;
            let detail = edge["detail"].as_str().unwrap_or_default();
            ensure!(detail.contains("waits for changes of a"), "{edge}");
            Ok(())
        })?;
        // CREATE INDEX CONCURRENTLY would wait for this lock.
        let awaitable = c.sql(
            "select count(*), count(l.pid) from pg_stat_activity as a
               left join pg_locks as l on l.pid = a.pid and l.locktype = 'virtualxid' where query ^@ 'waiting for pgaa_'",
        )?;
        ensure!(awaitable == "1|0", "{awaitable}");
        // Local commits don't wait.
        c.application_sql("insert into note values (3, 0)")?;
        await_answer(cluster, &[a, b], NOTES, "1|1 2|1 3|0")?;
        for _ in 0..OBSERVED_SECONDS {
            all.iter().try_for_each(|node| blames_nothing_on(node, b))?;
            let found = c.application_sql(NOTES)?;
            ensure!(found == "1|0\n3|0", "c has {found}");
            sleep(seconds(1));
        }
        drop(lock);
        await_answer(cluster, &all, NOTES, "1|1 2|1 3|0")?;
        cluster.await_assembly(RECOVERY_MAX)?;
        ensure_nothing_recorded(cluster, &all)
    })
}
