//! pg_repack runs on one node while the others write.

use crate::keyless::await_ok;
use crate::last_write::await_rows;
use crate::verify::verify;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::verify::ComparisonResult;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{as_server, run};
use pgaa_harness::node::{DATABASE, Node};
use pgaa_harness::scenario::{play, play_unstarted};
use pgaa_harness::server::SERVER_BIN;
use std::process::Command;
use std::thread;

/// `link` has no primary key. pg_repack treats dropped columns and storage settings in steps of their own.
const SCHEMA: &str = "
    create table item (gone int, id int primary key, v text, large text default repeat('x', 5000));
    alter table item drop gone, alter large set storage external;
    create index on item (v);
    create table link (id int not null unique, v text);
    insert into item select generate_series(1, 9), 'first';
    insert into link select id, v from item";

fn pg_repack(node: &Node, arguments: &[&str]) -> Command {
    let mut command = as_server(format!("{SERVER_BIN}/pg_repack"));
    command.env_remove("PGAPPNAME");
    command.args(["-p", "5432", "-U", "postgres", "-d", DATABASE, "-h"]);
    command.arg(node.socket_directory()).args(arguments);
    command
}

fn write_both(node: &Node, statements: &str) -> Result<()> {
    let both = ["item", "link"].map(|table| statements.replace("$t", table));
    node.application_sql(&both.join(";")).map(drop)
}

fn await_both(cluster: &Cluster, nodes: &[&Node], rows: &str) -> Result<()> {
    let item = "(select id, v from item where length(large) = 5000)";
    await_rows(cluster, nodes, &[(item, rows), ("link", rows)])
}

fn await_true(cluster: &Cluster, node: &Node, query: &str) -> Result<()> {
    let check = |_: &Cluster| {
        ensure!(node.sql(query)? == "t");
        Ok(())
    };
    cluster.eventually(seconds(30), query, check).map(drop)
}

/// Runs `meanwhile` between the copy of a table and the swap: pg_repack waits there for older transactions.
fn repack_around(
    cluster: &Cluster,
    node: &Node,
    table: &str,
    meanwhile: impl FnOnce() -> Result<()>,
) -> Result<()> {
    const OLDER: &str = "from pg_stat_activity where query = 'select pg_sleep(200)'";
    let file = format!("select pg_relation_filenode('{table}')");
    let before = node.sql(&file)?;
    thread::scope(|scope| {
        scope.spawn(|| node.sql_patiently("select pg_sleep(200)"));
        await_true(cluster, node, &format!("select count(*) = 1 {OLDER}"))?;
        let repacking = scope.spawn(|| run(&mut pg_repack(node, &["-j", "2", "-t", table])));
        let copied =
            format!("select to_regclass('repack.table_' || '{table}'::regclass::oid) is not null");
        let outcome = await_true(cluster, node, &copied).and_then(|()| meanwhile());
        node.sql(&format!("select pg_terminate_backend(pid) {OLDER}"))?;
        repacking.join().expect("it does not panic").and(outcome)
    })?;
    ensure!(node.sql(&file)? != before, "{table} was not repacked");
    Ok(())
}

/// The nodes are equal, and pg_repack has left nothing and has sent nothing.
fn await_clean(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    await_ok(cluster, nodes)?;
    for node in nodes {
        let left = node.sql(
            "select relname from pg_class where relnamespace = 'repack'::regnamespace and relkind <> 'v'
             union all select tgname from pg_trigger where tgname = 'repack_trigger'
             union all select statement from pgaa.schema_change where statement ~ 'repack[._]|index_[0-9]'",
        )?;
        ensure!(left.is_empty(), "{}: {left}", node.name());
    }
    let report = verify(nodes[0], &[])?;
    ensure!(report.finding() == ComparisonResult::Equal, "{report:?}");
    Ok(())
}

#[test]
fn repacked_rows_defeat_only_the_changes_that_are_older() -> Result<()> {
    play(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.administer("create extension pg_repack; create extension amcheck")?;
        cluster.change_schema(SCHEMA)?;
        // The changes of b reach a after the swap.
        cluster.net.isolate(b.name())?;
        write_both(
            b,
            "update $t set v = 'older' where id = 1; delete from $t where id = 2",
        )?;
        write_both(a, "update $t set v = 'newer' where id in (1, 2)")?;
        write_both(
            b,
            "update $t set v = 'late' where id = 3; delete from $t where id = 4",
        )?;
        repack_around(cluster, a, "item", || {
            write_both(b, "update $t set v = 'older' where id = 5")?;
            write_both(
                c,
                "update $t set v = 'c' where id in (5, 6, 7); delete from $t where id = 8; insert into $t values (10, 'c')",
            )?;
            write_both(c, "update $t set v = 'newer' where id = 5")?;
            write_both(
                b,
                "update $t set v = 'late' where id = 6; delete from $t where id = 7; insert into $t values (11, 'late')",
            )?;
            await_rows(
                cluster,
                &[a],
                &[("(select v from item where id = 5)", "(newer)")],
            )
        })?;
        run(&mut pg_repack(a, &["-t", "link"]))?;
        run(&mut pg_repack(a, &["--only-indexes", "-t", "item"]))?;
        // The times survive a crash.
        a.sql("select pg_switch_wal()")?;
        a.kill9_postmaster()?;
        a.start_postgres()?;
        cluster.net.heal()?;
        cluster.await_assembly(RECOVERY_MAX)?;
        let right = "(1,newer) (10,c) (11,late) (2,newer) (3,late) (5,newer) (6,late) (9,first)";
        await_both(cluster, &all, right)?;
        await_clean(cluster, &all)?;
        await_both(cluster, &all, right)?;
        let damage = a.sql(
            "select msg from verify_heapam('item');
             select from pg_index, bt_index_parent_check(indexrelid, true) where indrelid = 'item'::regclass",
        )?;
        ensure!(damage.trim().is_empty(), "{damage}");

        let renamed = run(pg_repack(a, &["-t", "item"]).env("PGAPPNAME", "cron"));
        ensure!(
            format!("{renamed:?}").contains("without PGAPPNAME"),
            "{renamed:?}"
        );
        a.application_sql("set application_name = 'pg_repack'; create table sent as select 1")?;
        await_rows(cluster, &all, &[("sent", "(1)")])?;
        await_clean(cluster, &all)
    })
}

/// Each node counts up its own rows, so that every lost or repeated change shows in the sums.
const WRITES: &str = "
    do $$ begin for n in 1..400 loop
        insert into tally values ($node * 1000 + n, 0);
        update tally set count = count + 1 where id between $node * 1000 + n - 2 and $node * 1000 + n;
        delete from tally where id = $node * 1000 + n - 3 and n % 2 = 0;
        commit;
        perform pg_sleep(0.02);
    end loop; end $$";

#[test]
fn pg_repack_runs_while_others_write_and_a_node_joins() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        for node in all {
            node.configure_agent(&cluster.config(2))?;
        }
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "two are ready", |c| {
            c.assembled_among(&[a, b])
        })?;
        a.sql("create extension pg_repack")?;
        a.application_sql("create table tally (id int primary key, count int)")?;
        cluster.await_schema_on(a, &[b])?;
        // Whichever node is copied, it has work tables.
        repack_around(cluster, a, "tally", || {
            repack_around(cluster, b, "tally", || {
                cluster.boot(&[c])?;
                cluster.await_assembly(ASSEMBLY_MAX)?;
                await_ok(cluster, &all)
            })
        })?;
        thread::scope(|scope| {
            let writers = [(b, "1"), (c, "2")].map(|(node, number)| {
                scope.spawn(move || node.application_sql(&WRITES.replace("$node", number)))
            });
            while writers.iter().any(|writer| !writer.is_finished()) {
                run(&mut pg_repack(a, &["-t", "tally"]))?;
            }
            let outcomes = writers.map(|writer| writer.join().expect("it does not panic"));
            outcomes
                .into_iter()
                .try_for_each(|outcome| outcome.map(drop))
        })?;
        await_rows(
            cluster,
            &all,
            &[("(select count(*), sum(count) from tally)", "(402,1200)")],
        )?;
        await_clean(cluster, &all)?;
        let repairs = a.sql("select count(*) from pgaa.repairs")?;
        ensure!(repairs == "0", "{repairs} rows needed a repair");
        Ok(())
    })
}

#[test]
fn the_first_row_of_an_empty_table_keeps_its_time_during_a_repack() -> Result<()> {
    const IS_COPYING: &str = "select count(*) = 1 from pg_stat_activity where application_name = 'pg_repack' and wait_event = 'PgSleep'";
    const TIME: &str = "select pg_xact_commit_timestamp(xmin) from job";
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.administer("create extension pg_repack")?;
        cluster.change_schema("create table job (id int primary key)")?;
        // The limit delays the copy after it has taken its snapshot.
        let arguments = ["-t", "job", "-o", "id limit (select 9 from pg_sleep(10))"];
        let before = thread::scope(|scope| {
            let repacking = scope.spawn(|| run(&mut pg_repack(a, &arguments)));
            await_true(cluster, a, IS_COPYING)?;
            a.application_sql("insert into job values (1)")?;
            let time = a.sql(TIME)?;
            ensure!(a.sql(IS_COPYING)? == "t", "the row came too late");
            repacking.join().expect("it does not panic").map(|_| time)
        })?;
        let after = a.sql(TIME)?;
        ensure!(
            !after.is_empty() && after == before,
            "{before} became {after}"
        );
        Ok(())
    })
}
