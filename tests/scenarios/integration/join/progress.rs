//! Joins finish beside long transactions, with many tables, and on slow machines.

use super::{JOIN_MAX, await_first_rows, mesh};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cgroup::Limit;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::call;
use pgaa_harness::disk::SmallDisk;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

/// Two sessions on each member are out of step, so there is no instant without a transaction.
#[test]
fn a_node_joins_beside_batch_jobs_and_migrations_go_on() -> Result<()> {
    play_unstarted(3, |cluster| {
        let founders = mesh(cluster, 2)?;
        let all @ [a, b, c] = cluster.each()?;
        a.application_sql("create table batch (id serial primary key)")?;
        cluster.await_schema_on(a, &founders)?;
        let is_over = &AtomicBool::new(false);
        let job = |node, first_s| {
            let (session, mut batches) = (Session::open(node)?, 0);
            while !is_over.load(SeqCst) {
                session.query(&format!(
                    "insert into batch default values; select pg_sleep({})",
                    if batches == 0 { first_s } else { 15 }
                ))?;
                batches += 1;
            }
            anyhow::Ok(batches)
        };
        // `status` names a transaction only after a minute. Either member may be the source.
        let forgotten = [Session::open(a)?, Session::open(b)?];
        let in_forgotten = |sql| forgotten.iter().try_for_each(|it| it.query(sql).map(drop));
        in_forgotten("begin; insert into batch default values")?;
        let migrate = || {
            cluster.eventually(JOIN_MAX, "c waits for a slot", |_| {
                c.tells("join_problem", "no slot can be created until it ends: pid")
            })?;
            b.application_sql("alter table shared add note text default 'new'")?;
            in_forgotten("commit")
        };
        let batches: u32 = thread::scope(|scope| {
            let jobs = [(a, 15), (a, 3), (b, 15), (b, 3)]
                .map(|(node, first_s)| scope.spawn(move || job(node, first_s)));
            let joined = cluster
                .boot(&[c])
                .and_then(|()| migrate())
                .and_then(|()| super::ready(cluster, c));
            is_over.store(true, SeqCst);
            joined.and(
                jobs.into_iter()
                    .map(|it| it.join().ok().context("a job has panicked")?)
                    .sum(),
            )
        })?;
        ensure!(!c.agent_log().contains("joining starts over: the lease"));
        await_answer(
            cluster,
            &all,
            "select count(*), (select count(note) from shared) from batch",
            &format!("{}|500", batches + 2),
        )
    })
}

/// A slot would retain the WAL of the largest table, which is copied in one transaction.
#[test]
fn a_joiner_retains_no_wal_while_it_copies_and_then_knows_all_its_deletes() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [_, b] = cluster.each()?;
        mesh(cluster, 1)?;
        b.hold("rows_copied")?;
        cluster.boot(&[b])?;
        cluster.eventually(JOIN_MAX, "b has copied the rows", |_| {
            b.is_held("rows_copied").then_some(()).context("not yet")
        })?;
        // The row check would have recreated its slot by then.
        thread::sleep(crate::seconds(5));
        let slots = b.sql("select slot_name from pg_replication_slots")?;
        ensure!(slots.is_empty(), "{slots} retains WAL");
        b.let_go("rows_copied")?;
        super::ready(cluster, b)?;
        let knows_all = "select since is null from pgaa.deletes_known, pg_replication_slots where slot_name = 'pgaa_deletes'";
        ensure!(b.sql(knows_all)? == "t");
        await_first_rows(cluster, &all)
    })
}

#[test]
fn the_copied_rows_survive_a_crash_of_the_joiners_server_while_it_builds_indexes() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        mesh(cluster, 1)?;
        a.application_sql(
            "create function slowly(n int) returns int language plpgsql immutable as 'begin perform pg_sleep(8); return n; end';
             create table slow (id int primary key); insert into slow values (1); create index on slow (slowly(id))",
        )?;
        cluster.boot(&[b])?;
        let builds = "select count(*) from pg_stat_progress_create_index join pg_stat_activity using (pid) where wait_event = 'PgSleep'";
        cluster.eventually(JOIN_MAX, "b builds the index", |_| {
            (b.sql(builds)? == "1").then_some(()).context("not yet")
        })?;
        b.kill9_postmaster()?;
        b.start_postgres()?;
        super::ready(cluster, b)?;
        ensure!(b.agent_log().matches("tables were copied").count() == 1);
        let indexes =
            "select count(*) from pg_index where indrelid = 'public.slow'::regclass and indisvalid";
        await_answer(cluster, &all, indexes, "2")?;
        await_first_rows(cluster, &all)
    })
}

/// The lock table is scaled down with the schema: `pg_dump` fits, and dropping all tables at once doesn't.
#[test]
fn a_node_with_many_tables_is_resynchronised_at_the_first_attempt() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        b.amend("postgresql.conf", "max_locks_per_transaction = 10")?;
        mesh(cluster, 2)?;
        for batch in 0..20 {
            let create = |n| {
                format!(
                    "create table t{batch}_{n} (id serial primary key, name text unique, mail text unique, at date default now());"
                )
            };
            a.application_sql(&(0..20).map(create).collect::<String>())?;
        }
        a.application_sql("insert into t0_0 (name) values ('kept')")?;
        cluster.await_schema_within(JOIN_MAX, a)?;
        cluster.eventually(JOIN_MAX, "b accepts the order", |_| {
            b.order(&["node", "reinit", "b"]).map(drop)
        })?;
        cluster.eventually(JOIN_MAX, "b is copied again", |_| {
            b.tells("exported", "").and(cluster.assembled())
        })?;
        ensure!(
            b.agent_log().matches("-> resyncing").count() == 1
                && !b.agent_log().contains("out of shared memory")
        );
        await_answer(cluster, &all, "select name from t0_0", "kept")?;
        await_first_rows(cluster, &all)
    })
}

/// Moves the data directory to a disk of its own, but leaves the WAL where there is room.
fn mount_data_volume(node: &Node, size_mb: u64) -> Result<SmallDisk> {
    let (data, moved, wal) = (node.data_directory(), node.file("moved"), node.file("wal"));
    std::fs::rename(&data, &moved)?;
    std::fs::rename(moved.join("pg_wal"), &wal)?;
    std::os::unix::fs::symlink(&wal, moved.join("pg_wal"))?;
    let disk = SmallDisk::mount(&data, size_mb)?;
    call(
        "cp",
        &["-aT", &moved.to_string_lossy(), &data.to_string_lossy()],
    )?;
    Ok(disk)
}

#[test]
fn a_half_full_data_volume_is_resynchronised_once_the_export_has_room() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        let (_data, exports) = (
            mount_data_volume(b, 260)?,
            SmallDisk::mount(&b.file("state/exports"), 10)?,
        );
        mesh(cluster, 2)?;
        a.application_sql("create table bulk (id serial primary key, body text); alter table bulk alter body set storage plain")?;
        for _ in 0..12 {
            a.application_sql(
                "insert into bulk (body) select repeat('x', 8000) from generate_series(1, 1280)",
            )?;
            a.order(&["wait", "--for=converged"])?;
        }
        cluster.eventually(JOIN_MAX, "b accepts the order", |_| {
            b.order(&["node", "reinit", "b"]).map(drop)
        })?;
        cluster.eventually(JOIN_MAX, "b lacks room for the export", |_| {
            b.tells("join_problem", "the export of this database may take")
        })?;
        ensure!(
            !b.agent_log().contains("-> resyncing"),
            "b has blocked its clients in vain"
        );
        exports.remount("size=300m")?;
        cluster.eventually(JOIN_MAX, "b is copied again", |_| {
            b.tells("exported", "").and(cluster.assembled())
        })?;
        await_answer(cluster, &all, "select count(*) from bulk", "15360")
    })
}

fn boot_slowly(cluster: &Cluster, node: &Node) -> Result<Limit> {
    node.configure_agent(&cluster.config(2))?;
    cluster.boot(&[node])?;
    Limit::processor(node, 5)
}

#[test]
fn nodes_with_a_twentieth_of_a_core_form_join_repair_and_restart() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        let patiently = |what, check: &dyn Fn() -> Result<()>| {
            // Each check takes processor time from the nodes.
            cluster
                .eventually(JOIN_MAX * 2, what, |_| {
                    check().inspect_err(|_| thread::sleep(crate::seconds(5)))
                })
                .map(drop)
        };
        let have = |rows: &str| {
            all.iter().try_for_each(|it| {
                (it.application_sql("table item")? == rows)
                    .then_some(())
                    .context("other rows")
            })
        };
        let limits = [boot_slowly(cluster, a)?, boot_slowly(cluster, b)?];
        patiently("two nodes form a mesh", &|| {
            cluster.assembled_among(&[a, b])
        })?;
        a.application_sql(
            "create table item (id int primary key, v text); insert into item values (1, 'old')",
        )?;
        let _limit = boot_slowly(cluster, c)?;
        patiently("a third joins", &|| {
            cluster.assembled().and_then(|()| have("1|old"))
        })?;

        cluster.net.isolate("a")?;
        a.application_sql("delete from item")?;
        b.application_sql("update item set v = 'new'")?;
        cluster.net.heal()?;
        patiently("the row is repaired", &|| have("1|new"))?;

        a.kill9_all()?;
        b.application_sql("update item set v = 'missed'")?;
        a.start_postgres()?;
        a.start_agent()?;
        limits[0].adopt(a)?;
        patiently("a is back", &|| {
            cluster.assembled().and_then(|()| have("1|missed"))
        })
    })
}
