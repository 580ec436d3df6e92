//! Whatever stops an apply worker, its stream continues, and all nodes have the same rows.

use super::finding;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use std::thread::sleep;
use std::time::Duration;

/// What an application has, by what will stop a stream.
const TABLES: &str = "
    create table public.marks (id int primary key);
    create table public.bookings (id int primary key, during int4range, exclude using gist (during with &&));
    create table public.codes (id int primary key, area int, code text, unique nulls not distinct (area, code));
    create table public.parents (id int primary key, note text);
    create table public.children (id int primary key, parent int references public.parents);
    create table public.goods (id int primary key, price int);
    create table public.more (id int primary key, note text);
    create table public.less (id int primary key, note text);
    create table public.typed (id int primary key, note text);
    create table public.lost (id int primary key, note text);
    create table public.forgotten (id int primary key, note text);
    create table public.journal (note text)";

/// Created on each node by itself, as in a database that is older than the mesh.
const DEFERRABLE: &str = "set role app;
    create table public.places (id int primary key, place int unique deferrable initially deferred)";

const NAMES: [&str; 12] = [
    "public.marks",
    "public.places",
    "public.bookings",
    "public.codes",
    "public.parents",
    "public.children",
    "public.goods",
    "public.more",
    "public.less",
    "public.typed",
    "public.lost",
    "public.forgotten",
];

/// A stream has stopped for no longer than this, for each transaction that stops it: the goal is 2 s, and
/// other tests run on the same machine.
const STOPPED_MAX: Duration = Duration::from_secs(10);

#[test]
fn a_stream_continues_behind_whatever_can_not_be_applied() -> Result<()> {
    play(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(TABLES)?;
        for node in nodes {
            node.sql_here(DEFERRABLE)?;
        }
        cluster.eventually(seconds(30), "the tables are replicated", |c| {
            c.replicates(&NAMES)
        })?;
        nodes[0].application_sql(
            "insert into public.places values (1, 1), (2, 2);
             insert into public.places select i, i from generate_series(11, 310) as i;
             insert into public.parents values (1, 'old'), (2, 'old');
             insert into public.children values (1, 1), (2, 2)",
        )?;
        nodes[1].application_sql("insert into public.parents values (3, 'old of b')")?;
        equal(cluster, &nodes, "the first rows are everywhere")?;
        exchange(cluster, &nodes)?;
        reload(cluster, &nodes)?;
        collide(cluster, &nodes)?;
        refuse(cluster, &nodes)?;
        retry(cluster, &nodes)?;
        differ(cluster, &nodes)
    })
}

/// All rows of all tables are the same on all nodes, and every node knows it.
fn equal(cluster: &Cluster, nodes: &[&Node; 3], what: &str) -> Result<()> {
    cluster
        .eventually(RECOVERY_MAX, what, |_| {
            for name in NAMES {
                let all = format!("select string_agg(t::text, ';' order by id) from {name} as t");
                let first = nodes[0].sql(&all)?;
                for node in &nodes[1..] {
                    let rows = node.sql(&all)?;
                    ensure!(
                        rows == first,
                        "{name}: {} has {rows}, not {first}",
                        node.name()
                    );
                }
            }
            for node in nodes {
                let status = node.status()?;
                ensure!(status.rows.is_clean(), "{}: {:?}", node.name(), status.rows);
            }
            Ok(())
        })
        .map(drop)
}

/// What a node writes next arrives on the others.
fn goes_on(cluster: &Cluster, (from, to): (&Node, &[&Node]), what: &str) -> Result<()> {
    from.application_sql(
        "insert into public.marks select coalesce(max(id), 0) + 1 from public.marks",
    )?;
    let newest = "select max(id) from public.marks";
    let mark = from.sql(newest)?;
    cluster
        .eventually(STOPPED_MAX, what, |_| {
            for node in to {
                let found = node.sql(newest)?;
                ensure!(
                    found == mark,
                    "{} has mark {found}, not {mark}",
                    node.name()
                );
            }
            Ok(())
        })
        .map(drop)
}

/// Rows exchange unique values, which are checked at the end of the transaction.
fn exchange(cluster: &Cluster, nodes: &[&Node; 3]) -> Result<()> {
    let [a, b, c] = *nodes;
    a.application_sql("update public.places set place = 3 - place where id < 3")?;
    a.application_sql("update public.places set place = place + 1 where id > 10")?;
    goes_on(cluster, (a, &[b, c]), "behind an exchange of unique values")?;
    equal(cluster, nodes, "the values are exchanged everywhere")?;
    let moved = "select count(*) from public.places where place = case when id < 3 then 3 - id else id + 1 end";
    let moved = b.sql(moved)?;
    ensure!(moved == "302", "{moved} of 302 rows have their new values");
    Ok(())
}

/// What every nightly load does. Nothing of what was there before comes back.
fn reload(cluster: &Cluster, nodes: &[&Node; 3]) -> Result<()> {
    let [a, b, c] = *nodes;
    a.application_sql(
        "begin; truncate public.parents cascade;
         insert into public.parents values (2, 'new'), (10, 'new');
         insert into public.children values (20, 10);
         insert into public.journal values ('loaded'); commit",
    )?;
    goes_on(
        cluster,
        (a, &[b, c]),
        "behind TRUNCATE ... CASCADE with inserts",
    )?;
    equal(cluster, nodes, "all have what was loaded")?;
    holds(b, "parents", "(2,new);(10,new)")?;
    holds(c, "children", "(20,10)")?;
    for node in nodes {
        let journal = node.sql("select string_agg(note, ',') from public.journal")?;
        ensure!(journal == "loaded", "{}: {journal}", node.name());
    }
    Ok(())
}

/// Rows that can't exist together are written on two nodes: the newer ones stay.
fn collide(cluster: &Cluster, nodes: &[&Node; 3]) -> Result<()> {
    let [a, b, c] = *nodes;
    cluster.net.isolate("a")?;
    a.application_sql("insert into public.bookings values (1, '[1,5)'), (3, '[20,30)')")?;
    a.application_sql("insert into public.codes values (1, 7, null), (3, 8, null)")?;
    sleep(seconds(1));
    b.application_sql("insert into public.bookings values (2, '[4,9)')")?;
    b.application_sql("insert into public.codes values (2, 7, null)")?;
    b.application_sql("update public.places set place = 5 where id = 1")?;
    cluster.net.heal()?;
    goes_on(
        cluster,
        (a, &[b, c]),
        "behind rows that collide, to b and c",
    )?;
    goes_on(
        cluster,
        (b, &[a, c]),
        "behind rows that collide, to a and c",
    )?;
    equal(cluster, nodes, "the newer rows are everywhere")?;
    holds(a, "bookings", "(2,\"[4,9)\");(3,\"[20,30)\")")?;
    holds(a, "codes", "(2,7,);(3,8,)")?;
    let kept = a.sql(
        "select before ->> 'during' from pgaa.repairs
          where relation = 'public.bookings' and key = '{1}' and after is null",
    )?;
    ensure!(kept == "[1,5)", "what was lost is kept as {kept}");
    Ok(())
}

/// One node refuses a row that others accept: people are asked, and the stream continues.
fn refuse(cluster: &Cluster, nodes: &[&Node; 3]) -> Result<()> {
    let [a, b, c] = *nodes;
    b.sql_here("alter table public.goods add constraint cheap check (price < 100)")?;
    c.sql_here(
        "create function public.refuse() returns trigger language plpgsql as
             $$ begin raise 'no such price'; end $$;
         create trigger refuse before insert on public.goods
             for each row when (new.price > 100) execute function public.refuse();
         alter table public.goods enable always trigger refuse",
    )?;
    a.application_sql("insert into public.goods values (1, 50), (2, 500)")?;
    goes_on(
        cluster,
        (a, &[b, c]),
        "behind a row that a constraint and a trigger refuse",
    )?;
    cluster.eventually(
        RECOVERY_MAX,
        "status says which row is refused, and why",
        |_| {
            for (node, why) in [(b, "cheap"), (c, "no such price")] {
                let findings = node.status()?.findings;
                let mut told = findings.iter().filter(|f| f.code == "row_not_repaired");
                let told = told.find(|f| f.text.contains(why));
                told.with_context(|| format!("{}: {findings:?}", node.name()))?;
                holds(node, "goods", "(1,50)")?;
            }
            Ok(())
        },
    )?;
    b.sql_here("alter table public.goods drop constraint cheap")?;
    c.sql_here("drop trigger refuse on public.goods; drop function public.refuse()")?;
    equal(cluster, nodes, "the row is everywhere once it is accepted")
}

/// The statements of a transaction run although one of its rows is refused. One that fails itself is never skipped.
fn retry(cluster: &Cluster, nodes: &[&Node; 3]) -> Result<()> {
    let [a, b, _] = *nodes;
    b.sql_here("alter table public.goods add constraint cheap check (price < 1000); create table public.taken (id int)")?;
    a.sql(
        "begin; insert into public.goods values (3, 5000);
         create table public.of_a_test (id int primary key); insert into public.of_a_test values (1); commit;
         create table public.taken (id int primary key)",
    )?;
    cluster.eventually(seconds(30), "status says why it isn't skipped", |_| {
        let found = finding(b)?.context("nothing is stuck")?;
        ensure!(
            found.text.contains("it changes the schema"),
            "{}",
            found.text
        );
        ensure!(
            !found.command.contains("skip-transaction"),
            "{}",
            found.command
        );
        Ok(())
    })?;
    holds(b, "of_a_test", "(1)")?;
    let found = finding(b)?.context("it was skipped")?;
    let commit = found
        .text
        .split_once("(commit ")
        .and_then(|(_, rest)| rest.split_once(')'));
    let commit = commit.context("no commit is named")?.0;
    let output = b.ask(&["conflict", "skip-transaction", "a", commit])?;
    ensure!(!output.status.success(), "it was skipped by hand");
    b.sql_here("alter table public.goods drop constraint cheap; drop table public.taken")?;
    cluster.eventually(RECOVERY_MAX, "it is applied when it can be", |_| {
        ensure!(b.sql("select count(*) from public.taken")? == "0");
        holds(b, "goods", "(1,50);(2,500);(3,5000)")
    })?;
    Ok(())
}

/// The tables of one node are other ones for a while.
fn differ(cluster: &Cluster, nodes: &[&Node; 3]) -> Result<()> {
    let [a, b, c] = *nodes;
    b.sql_here(
        "set role app;
         alter table public.more add column size int not null;
         alter table public.less drop column note;
         alter table public.typed alter column note type int using null;
         drop table public.lost, public.forgotten",
    )?;
    for table in ["more", "less", "typed", "lost", "forgotten"] {
        a.application_sql(&format!("insert into public.{table} values (1, 'words')"))?;
        goes_on(
            cluster,
            (a, &[b, c]),
            &format!("behind a row for public.{table}"),
        )?;
    }
    // The row check may drop its entry while the table isn't replicated. That is forced for one of the two.
    cluster.eventually(RECOVERY_MAX, "the refusal is processed", |_| {
        ensure!(b.sql("select count(*) from pgaa.conflict_inbox")? == "0");
        Ok(())
    })?;
    b.sql("delete from pgaa.suspects where relation = 'public.forgotten'")?;
    b.sql_here(
        "set role app;
         alter table public.more drop column size;
         alter table public.less add column note text;
         alter table public.typed alter column note type text;
         create table public.lost (id int primary key, note text);
         create table public.forgotten (id int primary key, note text)",
    )?;
    equal(
        cluster,
        nodes,
        "the rows are everywhere once the tables are",
    )?;
    holds(b, "more", "(1,words)")?;
    holds(b, "less", "(1,words)")?;
    holds(b, "typed", "(1,words)")?;
    holds(b, "forgotten", "(1,words)")?;
    holds(b, "lost", "(1,words)")
}

fn holds(node: &Node, table: &str, expected: &str) -> Result<()> {
    let all = format!("select string_agg(t::text, ';' order by id) from public.{table} as t");
    let found = node.sql(&all)?;
    ensure!(found == expected, "{}: {table} is {found}", node.name());
    Ok(())
}
