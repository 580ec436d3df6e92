//! pgbench's own script on all nodes.

use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::command::run;
use pgaa_harness::node::Node;
use pgaa_harness::process::Daemon;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::sites::across;
use std::thread::sleep;

fn start(node: &Node) -> Result<Daemon> {
    let mut pgbench = node.application(node, "pgbench");
    Daemon::spawn(
        "pgbench",
        pgbench.args(["-n", "-c2", "-T600", "-R15"]),
        &node.file("pgbench.log"),
    )
}

#[test]
fn the_books_balance_across_three_sites_through_a_partition_a_crash_and_a_join() -> Result<()> {
    across(&[0, 1, 2, 0], || {
        play_unstarted(4, |cluster| {
            let all @ [a, b, c, new] = cluster.each()?;
            all.iter()
                .try_for_each(|node| node.configure_agent(&cluster.config(3)))?;
            cluster.boot(&[a, b, c])?;
            cluster.eventually(ASSEMBLY_MAX, "three nodes are a mesh", |it| {
                it.assembled_among(&[a, b, c])
            })?;
            run(a.application(a, "pgbench").args(["-iq"]))?;
            for column in ["accounts.abalance", "tellers.tbalance", "branches.bbalance"] {
                a.application_sql(&format!(
                    "comment on column pgbench_{column} is '@merge(add)'"
                ))?;
            }
            cluster.eventually(RECOVERY_MAX * 3, "all have the marks", |it| {
                it.await_schema_on(a, &[b, c])
            })?;
            let mut runs = vec![start(a)?, start(b)?, start(c)?];
            sleep(seconds(3));
            cluster.net.isolate("c")?;
            sleep(seconds(5));
            cluster.net.heal()?;
            b.kill9_postmaster()?;
            sleep(seconds(3));
            b.start_postgres()?;
            cluster.eventually(RECOVERY_MAX * 2, "the mesh is whole", |it| {
                it.assembled_among(&[a, b, c])
            })?;
            runs.push(start(b)?);
            cluster.boot(&[new])?;
            cluster.await_assembly(RECOVERY_MAX * 4)?;
            runs.push(start(new)?);
            sleep(seconds(3));
            runs.into_iter().try_for_each(Daemon::kill9)?;

            let sums = "select (select sum(abalance) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers),
                           (select sum(bbalance) from pgbench_branches), sum(delta), count(*) > 300 from pgbench_history";
            cluster.eventually(
                RECOVERY_MAX * 2,
                "the four sums are equal on every node",
                |_| {
                    let sum = a.sql("select sum(delta) from pgbench_history")?;
                    for node in all {
                        let found = node.sql(sums)?;
                        ensure!(
                            found == format!("{sum}|{sum}|{sum}|{sum}|t"),
                            "{}: {found}",
                            node.name()
                        );
                    }
                    Ok(())
                },
            )?;
            await_admin_answer(
                cluster,
                &cluster.all(),
                "select (select count(*) from pgaa.conflict_history), (select count(*) from pgaa.repairs)",
                "0|0",
            )
        })
    })
}

/// Each node increments its own row all the time, and the shared row as soon as it has the mark.
const INCREMENTS: &str = "
    with changed as (
        update tally set amount = amount + 1
         where id = :own or id = 0 and col_description('tally'::regclass, 2) is not null returning id)
    insert into ledger (tally) select id from changed";

#[test]
fn a_mark_that_is_set_under_load_loses_and_doubles_no_increment() -> Result<()> {
    let schema = "create table tally (id int primary key, amount int not null);
                  create table ledger (id bigserial primary key, tally int);
                  insert into tally select generate_series(0, 3), 0";
    super::play_with(schema, |cluster, nodes @ [a, ..]| {
        let mut runs = Vec::new();
        for (own, node) in (1..).zip(nodes) {
            let script = node.file("increments.sql");
            std::fs::write(&script, INCREMENTS)?;
            let mut pgbench = node.application(node, "pgbench");
            pgbench
                .args(["-n", "-c2", "-T600", "-R40", &format!("-Down={own}"), "-f"])
                .arg(script);
            runs.push(Daemon::spawn(
                "pgbench",
                &mut pgbench,
                &node.file("pgbench.log"),
            )?);
        }
        let all_have = |rows: &str| {
            format!(
                "select count(*) from (select from ledger group by tally having count(*) > {rows}) as t"
            )
        };
        await_admin_answer(cluster, &cluster.all(), &all_have("100"), "3")?;
        a.application_sql("comment on column tally.amount is '@merge(add)'")?;
        await_admin_answer(cluster, &cluster.all(), &all_have("300"), "4")?;
        runs.into_iter().try_for_each(Daemon::kill9)?;
        a.order(&["wait", "--for=converged"])?;
        let wrong = "select count(*) from tally as t where amount <> (select count(*) from ledger where tally = t.id)";
        await_admin_answer(cluster, &cluster.all(), wrong, "0")?;
        await_admin_answer(
            cluster,
            &cluster.all(),
            "select (select count(*) from pgaa.conflict_history), (select count(*) from pgaa.repairs)",
            "0|0",
        )
    })
}
