//! Schema changes while all nodes write to the table: afterwards all rows and structures are equal, and no
//! node has waited long for the rows of another.

use crate::verify::verify;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::cluster::state::NodeState;
use pgaa_core::verify::ComparisonResult;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use pgaa_harness::session::Session;
use std::io::Write;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// Each node changes its own 300 rows, and says in `pulse` that it is alive.
const SCHEMA: &str = include_str!("schema_changes.sql");

/// Transactions a second on each node.
const RATE: u32 = 84;

/// What an application does to a table, each from another node.
const CHANGES: [(&str, &str); 18] = [
    ("nullable column", "alter table work add remark text"),
    (
        "check that all rows satisfy",
        "alter table work add constraint positive check (amount >= 0)",
    ),
    (
        "unique constraint that all rows satisfy",
        "alter table work add constraint once unique (id, amount)",
    ),
    ("int to bigint", "alter table work alter amount type bigint"),
    ("int to real", "alter table work alter weight type real"),
    ("int to text", "alter table work alter size type text"),
    (
        "NOT NULL column without a default",
        "begin; alter table work add state text not null default 'new';
         alter table work alter state drop default; commit",
    ),
    (
        "its default comes back",
        "alter table work alter state set default 'old'",
    ),
    ("dropped column", "alter table work drop column gone"),
    (
        "renamed column",
        "alter table work rename column note to comment",
    ),
    (
        "column with a value for each row",
        "alter table work add made timestamptz not null default clock_timestamp(),
                          add token uuid not null default gen_random_uuid()",
    ),
    (
        "dropped column, in a transaction of 1.5 s",
        "begin; alter table work drop column extra; select pg_sleep(1.5); commit",
    ),
    (
        "index and foreign key",
        "create index on work (node); alter table work add foreign key (node) references pulse",
    ),
    (
        "another primary key",
        "alter table work drop constraint work_pkey, add primary key (node, id)",
    ),
    ("renamed table", "alter table work rename to job"),
    ("its old name", "alter table job rename to work"),
    ("dropped table", "drop table side"),
    (
        "another table of that name",
        "create table side (id uuid primary key, other text default 'x')",
    ),
];

#[test]
fn every_schema_change_reaches_all_nodes_while_they_write() -> Result<()> {
    play(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        let [a, b, c] = nodes;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SCHEMA)?;
        let mut load = Load::default();
        for node in nodes {
            write(&mut load, node)?;
        }
        let authors = nodes.iter().cycle();
        for ((what, statements), author) in CHANGES.iter().zip(authors) {
            let delay = longest_delay(&nodes, || {
                author.application_sql(statements)?;
                cluster.await_schema(author)?;
                await_streams(cluster)
            })?;
            eprintln!("{what}, from {}: delay {delay:.1} s", author.name());
            await_equality(cluster, b)?;
        }
        while_one_is_cut_off(cluster, a, c)?;
        after_the_death_of_an_author(cluster, a, b)?;
        write(&mut load, a)?;
        await_equality(cluster, c)?;
        load.stop()?;
        await_equality(cluster, a)?;
        // The load keeps about nine tenths of each node's 300 rows.
        let written =
            a.sql("select node, count(*) > 100, sum(amount) > 0 from work group by 1 order by 1")?;
        ensure!(written == "11|t|t\n12|t|t\n13|t|t", "{written}");
        Ok(())
    })
}

/// Every stream has come past the rows that were written until now.
fn await_streams(cluster: &Cluster) -> Result<()> {
    let now = cluster.nodes()[0].sql("select clock_timestamp()")?;
    cluster.eventually(seconds(60), "all streams have gone on", |_| {
        for node in cluster.nodes() {
            let passed = node.sql(&format!("select min(at) > '{now}' from public.pulse"))?;
            ensure!(passed == "t", "{} is behind", node.name());
        }
        Ok(())
    })?;
    Ok(())
}

fn write(load: &mut Load, node: &Node) -> Result<()> {
    load.call(node, "work", Rate::PerSecond(RATE))?;
    load.call(node, "beat", Rate::PerSecond(10))
}

/// A node that is cut off writes on under the old structure.
fn while_one_is_cut_off(cluster: &Cluster, author: &Node, lonely: &Node) -> Result<()> {
    cluster.net.isolate(lonely.name())?;
    author.application_sql(
        "alter table work drop column remark; alter table work alter amount type numeric",
    )?;
    thread::sleep(seconds(4));
    cluster.net.heal()?;
    cluster.await_schema(author)?;
    await_streams(cluster)?;
    await_equality(cluster, author)
}

/// Its last change has been committed, and perhaps not been sent, when another node changes the same table.
fn after_the_death_of_an_author(cluster: &Cluster, author: &Node, other: &Node) -> Result<()> {
    author.application_sql("alter table work add last int default 7")?;
    author.kill9_postmaster()?;
    author.kill9_agent()?;
    cluster.eventually(seconds(40), "another node changes the table", |_| {
        let change = "alter table work add newest int default 8";
        other.application_sql(change).map(drop)
    })?;
    author.start_postgres()?;
    author.start_agent()?;
    cluster.await_assembly(seconds(60))?;
    cluster.await_schema(author)?;
    cluster.await_schema(other)
}

/// The rows of hundreds of skipped transactions are compared, while all nodes write.
const EQUALITY_MAX: Duration = Duration::from_secs(120);

fn await_equality(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster.eventually(EQUALITY_MAX, "rows and structures are equal", |_| {
        let report = verify(node, &[])?;
        ensure!(report.finding() == ComparisonResult::Equal, "{report:?}");
        Ok(())
    })?;
    Ok(())
}

/// Does something, and returns how old the newest row of a node on another one was meanwhile, seconds.
fn longest_delay(nodes: &[&Node], something: impl FnOnce() -> Result<()>) -> Result<f64> {
    let over = AtomicBool::new(false);
    let watch = |node: &Node| {
        let mut longest: f64 = 0.0;
        while !over.load(Ordering::Relaxed) {
            let delay = node
                .sql("select max(extract(epoch from clock_timestamp() - at)) from public.pulse")?;
            longest = longest.max(delay.parse()?);
            thread::sleep(Duration::from_millis(200));
        }
        anyhow::Ok(longest)
    };
    thread::scope(|scope| {
        let watches: Vec<_> = nodes.iter().map(|n| scope.spawn(|| watch(n))).collect();
        let outcome = something();
        over.store(true, Ordering::Relaxed);
        let mut longest: f64 = 0.0;
        for watch in watches {
            longest = longest.max(watch.join().expect("it does not panic")?);
        }
        outcome.map(|()| longest)
    })
}

#[test]
fn a_change_that_has_to_wait_holds_nobody_up() -> Result<()> {
    play(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table work (id int primary key, size int);
             insert into work select i, i from generate_series(1, 2000) as i",
        )?;
        for_an_open_migration(cluster, nodes)?;
        for_a_lock(cluster, nodes)?;
        for_an_index(cluster, nodes)?;
        after_a_failed_attempt(cluster, nodes)
    })
}

/// A migration holds its tables for longer than any look at the server takes: its node stays ready, and another
/// node's change waits for it.
fn for_an_open_migration(cluster: &Cluster, [author, other, _]: [&Node; 3]) -> Result<()> {
    let migration = "begin; alter table work add first text; select pg_sleep(10); commit";
    thread::scope(|scope| {
        let migrating = scope.spawn(|| author.application_sql(migration));
        thread::sleep(seconds(1));
        let waiting =
            scope.spawn(|| other.application_sql("create table next (id int primary key)"));
        for _ in 0..7 {
            thread::sleep(seconds(1));
            let report = author.status()?;
            ensure!(
                report.node.state == NodeState::Ready && report.node.postgres_error.is_none(),
                "{:?} {:?}",
                report.node.reason,
                report.node.postgres_error
            );
        }
        ensure!(!waiting.is_finished(), "both changed the schema at once");
        migrating.join().expect("it does not panic")?;
        waiting.join().expect("it does not panic")
    })?;
    author.order(&["wait", "--for=converged", "--timeout=30s"])?;
    for node in cluster.nodes() {
        let found = node
            .sql("select count(*) from information_schema.columns where table_name = 'work' and column_name = 'first'")?;
        ensure!(
            found == "1",
            "{} lacks the column although all have converged",
            node.name()
        );
    }
    cluster.await_schema(other)
}

/// A report on one node reads the table for longer than a change from elsewhere waits for its lock.
fn for_a_lock(cluster: &Cluster, [author, busy, _]: [&Node; 3]) -> Result<()> {
    let report = "begin; select count(*) from work; select pg_sleep(12); commit";
    thread::scope(|scope| {
        let reading = scope.spawn(|| busy.application_sql(report));
        thread::sleep(seconds(1));
        author.application_sql("alter table work add note text")?;
        thread::sleep(seconds(1));
        // In the queue behind the change.
        busy.application_sql("set statement_timeout = '8s'; select count(*) from work")?;
        ensure!(!reading.is_finished(), "the report has ended too early");
        reading.join().expect("it does not panic")
    })?;
    cluster.await_schema(author)?;
    who_waits_for_the_other_is_told(cluster, author, busy)?;
    a_forgotten_transaction_is_ended(cluster, author, busy)
}

/// A transaction has locked what a change from elsewhere needs, and wants to change the schema itself.
fn who_waits_for_the_other_is_told(cluster: &Cluster, author: &Node, busy: &Node) -> Result<()> {
    let (read, change) = (
        "begin; select count(*) from work",
        "create table own (id int primary key); commit",
    );
    let session = Session::open(busy)?;
    session.query(read)?;
    author.application_sql("alter table work add second text")?;
    let outcome = session.query(change);
    let error = format!("{:#}", outcome.err().context("both changed the schema")?);
    ensure!(error.contains("deadlock"), "{error}");
    drop(session);
    cluster.await_schema(author)?;
    busy.application_sql(&format!("{read}; {change}")).map(drop)
}

fn a_forgotten_transaction_is_ended(cluster: &Cluster, author: &Node, busy: &Node) -> Result<()> {
    let mut forgotten = busy.application(busy, "psql");
    let mut forgotten = forgotten
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    let typed = forgotten.stdin.as_mut().context("no input")?;
    typed.write_all(b"begin; select count(*) from work;\n")?;
    thread::sleep(seconds(1));
    author.application_sql("alter table work add third text")?;
    cluster.eventually(seconds(30), "status names who holds it up", |_| {
        busy.tells(
            "schema_waits",
            "idle in transaction: select count(*) from work",
        )
    })?;
    cluster.await_schema_within(seconds(60), author)?;
    let events = busy.order(&["events"])?;
    ensure!(events.contains("transaction_ended"), "{events}");
    forgotten.kill()?;
    forgotten.wait()?;
    Ok(())
}

fn for_an_index(cluster: &Cluster, [author, other, wrong]: [&Node; 3]) -> Result<()> {
    author.application_sql("create index concurrently work_size on work (size)")?;
    await_index(cluster, &[author, other, wrong], "work_size")?;
    // One node can't have this index before somebody removes a row.
    wrong.sql_unsent("insert into public.work values (3000, 5)")?;
    other.application_sql("create unique index concurrently work_once on work (size)")?;
    await_index(cluster, &[author, other], "work_once")?;
    cluster.eventually(seconds(60), "the node says why it lacks the index", |_| {
        wrong.tells("statement_failed", "work_once")
    })?;
    // Rows arrive meanwhile.
    author.application_sql("insert into work values (4000, 4000)")?;
    cluster.eventually(seconds(10), "rows arrive", |_| {
        let found = wrong.sql("select count(*) from public.work where id = 4000")?;
        ensure!(found == "1", "{found}");
        Ok(())
    })?;
    wrong.sql_unsent("delete from public.work where id = 3000")?;
    await_index(cluster, &[wrong], "work_once")?;
    author.application_sql("drop index concurrently work_size")?;
    cluster.eventually(seconds(30), "no node has the dropped index", |_| {
        for node in [author, other, wrong] {
            let left = node.sql(
                "select string_agg(indexrelid::regclass::text, ' ') from pg_index \
                  where indrelid = 'public.work'::regclass and (not indisvalid or indexrelid::regclass::text ~ 'size')",
            )?;
            ensure!(left.is_empty(), "{}: {left}", node.name());
        }
        Ok(())
    })?;
    Ok(())
}

/// PostgreSQL leaves an invalid index behind, which would stop the rows of all other nodes.
fn after_a_failed_attempt(cluster: &Cluster, [author, other, _]: [&Node; 3]) -> Result<()> {
    author.application_sql("alter table work add same int default 1")?;
    cluster.await_schema(author)?;
    let failed =
        author.application_sql("create unique index concurrently work_same on work (same)");
    ensure!(failed.is_err(), "all rows have the same value");
    other.application_sql("insert into work values (5000, 5000)")?;
    cluster.eventually(seconds(20), "rows arrive where an index has failed", |_| {
        let found = author.sql("select count(*) from public.work where id = 5000")?;
        ensure!(found == "1", "{found}");
        Ok(())
    })?;
    Ok(())
}

pub fn await_index(cluster: &Cluster, nodes: &[&Node], name: &str) -> Result<()> {
    let valid =
        format!("select indisvalid from pg_index where indexrelid = to_regclass('public.{name}')");
    cluster.eventually(seconds(60), &format!("{name} is there"), |_| {
        for node in nodes {
            let found = node.sql(&valid)?;
            ensure!(found == "t", "{}: {found:?}", node.name());
        }
        Ok(())
    })?;
    Ok(())
}

/// What one node has written to a table reaches the others only when the next table has its name.
#[test]
fn rows_of_a_dropped_table_stay_out_of_the_next_one() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table work (id int primary key)")?;
        cluster.net.isolate(b.name())?;
        b.application_sql("insert into work values (7)")?;
        a.application_sql("drop table work")?;
        a.application_sql("create table work (id int primary key)")?;
        a.application_sql("insert into work values (1)")?;
        await_rows(cluster, &[a, c], "1")?;
        cluster.net.heal()?;
        await_rows(cluster, &[b], "1")?;
        // It arrives behind the late row.
        b.application_sql("insert into work values (8)")?;
        await_rows(cluster, &[a, b, c], "1 8")?;
        await_equality(cluster, a)
    })
}

/// A value that the author of a change didn't know, and that the new type can't take, stops nothing.
#[test]
fn late_values_that_a_new_type_can_not_take_are_kept_aside() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table work (id int primary key, amount text);
             create table part (id int, place text, amount text, primary key (id, place)) partition by list (place);
             create table north partition of part for values in ('north');
             create table south partition of part for values in ('south');
             create table stock (id int, place int, primary key (id, place)) partition by list (place);
             create table here partition of stock for values in (1);
             create table there partition of stock for values in (2)",
        )?;
        a.application_sql("insert into work values (1, '10')")?;
        await_rows(cluster, &[a, b, c], "1")?;
        cluster.change_schema(crate::late_stream::SCHEMA)?;
        let lock = crate::late_stream::hold(c, a)?;
        c.application_sql("insert into work values (7, 'none'), (8, '80')")?;
        let in_parts =
            "insert into part values (7, 'north', 'none'), (8, 'north', '80'), (7, 'south', 'nil');
                        insert into stock values (7, 1), (70, 1), (7, 2), (70, 2)";
        c.application_sql(in_parts)?;
        await_rows(cluster, &[b], "1 7 8")?;
        a.application_sql("alter table work alter amount type int using amount::int")?;
        a.application_sql("alter table part alter amount type int using amount::int")?;
        // This one meets the rows of both partitions, one after the other.
        a.application_sql("alter table stock add check (id < 50)")?;
        drop(lock);
        c.application_sql("insert into work values (9, '90')")?;
        await_rows(cluster, &[a, b, c], "1 8 9")?;
        await_equality(cluster, a)?;
        let kept = c.sql(
            "select string_agg(concat(relation, ' ', before), ', ' order by relation, id) from pgaa.repairs",
        )?;
        for value in ["none", "nil", "70"] {
            ensure!(kept.contains(value), "kept aside: {kept:?}");
        }
        for node in [a, b, c] {
            let left = node.sql(
                "select (select string_agg(amount::text, ' ') from public.part),
                        (select string_agg(id::text, ' ') from public.stock)",
            )?;
            ensure!(left == "80|7 7", "{}: {left} are left", node.name());
        }
        cluster.eventually(seconds(10), "it is told that rows were taken away", |_| {
            let events = c.order(&["events"])?;
            ensure!(events.contains("rows_set_aside"), "{events}");
            Ok(())
        })?;
        a_partition_is_split(cluster, a, b)
    })
}

/// Its author copies the rows that he knows, and drops the others.
fn a_partition_is_split(cluster: &Cluster, author: &Node, other: &Node) -> Result<()> {
    cluster.change_schema(
        "create table sales (id int, place text, primary key (id, place)) partition by list (place);
         create table rest partition of sales default",
    )?;
    author.application_sql("insert into sales values (1, 'west')")?;
    let late = Session::open(other)?;
    late.query("begin; insert into sales values (2, 'west')")?;
    author.application_sql(
        "begin; alter table sales detach partition rest;
         create table west partition of sales for values in ('west');
         insert into sales select * from rest; drop table rest; commit",
    )?;
    late.query("commit")?;
    cluster.await_schema(author)?;
    cluster.eventually(seconds(30), "the row is kept as an incident", |_| {
        let kept = other.sql(
            "select lost_row ->> 'id' from pgaa.open_incidents() where relation = 'public.rest'",
        )?;
        ensure!(kept == "2", "kept aside: {kept:?}");
        Ok(())
    })?;
    Ok(())
}

/// A row that another node writes meanwhile arrives without the new column. Where that is a generated one, pglogical alone
/// would crash the server.
#[test]
fn late_rows_get_the_new_columns() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table work (id int primary key, size int);
             create function twice(int) returns int immutable language sql as 'select 2 * $1'",
        )?;
        a.application_sql("insert into work values (0, 0)")?;
        let columns = [
            "next int generated always as (size + 1) stored",
            "code uuid not null default gen_random_uuid()",
            "number int generated always as identity",
            "own bigint generated always as (twice(size)) stored",
        ];
        for (id, column) in (1..).zip(columns) {
            let late = Session::open(b)?;
            late.query(&format!(
                "begin; insert into work (id, size) values ({id}, {id})"
            ))?;
            a.application_sql(&format!("alter table work add {column}"))?;
            late.query("commit")?;
            cluster.await_schema(a)?;
        }
        await_rows(cluster, &[a, b, c], "0 1 2 3 4")?;
        await_equality(cluster, a)?;
        cluster.eventually(seconds(20), "the columns are as they were defined", |_| {
            for node in [a, b, c] {
                let found = node.sql(
                    "select (select bool_and((next, own) is not distinct from (size + 1, 2 * size)) from public.work), pg_get_expr(adbin, adrelid)
                       from pg_attrdef where adrelid = 'public.work'::regclass and adnum = 3",
                )?;
                ensure!(found == "t|(size + 1)", "{}: {found}", node.name());
            }
            Ok(())
        })?;
        Ok(())
    })
}

fn await_rows(cluster: &Cluster, nodes: &[&Node], wanted: &str) -> Result<()> {
    cluster.eventually(seconds(60), &format!("the rows are {wanted}"), |_| {
        for node in nodes {
            let found =
                node.sql("select string_agg(id::text, ' ' order by id) from public.work")?;
            ensure!(found == wanted, "{}: {found}", node.name());
        }
        Ok(())
    })?;
    Ok(())
}
