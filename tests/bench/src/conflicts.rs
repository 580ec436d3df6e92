//! Collisions between sites that are 100 ms apart: what they do to other rows, and how soon they are settled.

use crate::{NEVER, await_true, number_or, report};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use pgaa_harness::sites::across;
use std::thread::sleep;
use std::time::Duration;

const LOAD_TIME: Duration = Duration::from_secs(30);

/// A load whose transactions collide now and then.
struct Contention {
    name: &'static str,
    /// Of the table `thing`.
    schema: &'static str,
    script: &'static str,
}

const SCHEMA_OF_TAGS: &str = "create table thing (id bigserial primary key, name text unique);
    comment on constraint thing_name_key on thing is '@merge(rows)';
    create table label (id bigserial primary key, thing bigint references thing); create index on label (thing)";

const LOADS: [Contention; 3] = [
    Contention {
        name: "updates of a unique column",
        schema: "create table thing (id int primary key, seat int unique); insert into thing select i, i from generate_series(1, 300) as i;
            create function change_seat(int, int) returns void language plpgsql as
            'begin update thing set seat = $2 where id = $1; exception when unique_violation then null; end'",
        script: "\\set who random(1, 300)\n\\set seat random(1, 600)\nselect change_seat(:who, :seat);",
    },
    Contention {
        name: "upserts of the same new names",
        schema: "create table thing (id bigserial primary key, name text unique, seen timestamptz)",
        script: "insert into thing (name) values (date_trunc('second', now())) on conflict (name) do update set seen = now();",
    },
    Contention {
        name: "get-or-create with @merge(rows)",
        schema: SCHEMA_OF_TAGS,
        script: "with got as (insert into thing (name) values (date_trunc('second', now()))
                              on conflict (name) do update set name = excluded.name returning id)
                 insert into label (thing) select id from got;",
    },
];

/// Each arrival notes how long it took.
const BYSTANDER: &str = "create table bystander (id uuid primary key default gen_random_uuid(), sent timestamptz default clock_timestamp());
    create function note_arrival() returns trigger language plpgsql as
        'begin insert into public.arrival values (clock_timestamp() - new.sent); return new; end';
    create trigger arrived before insert on bystander for each row execute function note_arrival();
    alter table bystander enable replica trigger arrived";

/// Each node keeps its own arrivals.
pub fn create_bystander(cluster: &Cluster) -> Result<()> {
    await_admin_answer(
        cluster,
        &cluster.all(),
        "select keeps_unlogged from pgaa.local",
        "t",
    )?;
    for node in cluster.nodes() {
        node.sql_here("set role app; create unlogged table public.arrival (lag interval)")?;
    }
    cluster.change_schema(BYSTANDER)
}

/// Measures and reports.
pub fn measure() -> Result<()> {
    for load in &LOADS {
        across(&[0, 1, 2], || play(3, |cluster| contend(cluster, load)))?;
    }
    Ok(())
}

/// Two sites import the same `ROWS` unique values during a partition.
pub fn measure_import() -> Result<()> {
    let rows = number_or("ROWS", 10_000)?;
    across(&[0, 1], || play(2, |cluster| import_twice(cluster, rows)))
}

fn contend(cluster: &Cluster, contention: &Contention) -> Result<()> {
    cluster.await_assembly(NEVER)?;
    cluster.change_schema(contention.schema)?;
    create_bystander(cluster)?;
    let mut load = Load::default();
    for node in cluster.nodes() {
        let bystander = ("bystander", "insert into bystander default values;");
        load.repeat(node, bystander, Rate::PerSecond(10))?;
        load.repeat(node, ("contend", contention.script), Rate::PerSecond(20))?;
    }
    sleep(LOAD_TIME);
    load.stop()?;
    let equal = time_until_equal(cluster)?;
    let query = "select extract(epoch from percentile_disc(0.5) within group (order by lag)), extract(epoch from max(lag)) from arrival";
    let (mut median, mut worst) = (0.0_f64, 0.0_f64);
    for node in cluster.nodes() {
        let found = node.sql(query)?;
        let (middle, most) = found.split_once('|').unwrap_or_default();
        (median, worst) = (median.max(middle.parse()?), worst.max(most.parse()?));
    }
    let name = contention.name;
    report(
        &format!("{name}: others' lag, worst"),
        &format!("{median:.2} s, {worst:.2} s"),
        "1 s",
    );
    report(
        &format!("{name}: equal after"),
        &format!("{equal:.1} s"),
        "2 s",
    );
    Ok(())
}

fn import_twice(cluster: &Cluster, rows: u32) -> Result<()> {
    cluster.await_assembly(NEVER)?;
    cluster.change_schema("create table thing (id bigserial primary key, sku int unique)")?;
    let [a, b] = cluster.each()?;
    cluster.net.isolate(a.name())?;
    for node in [a, b] {
        node.application_sql(&format!(
            "insert into thing (sku) select generate_series(1, {rows})"
        ))?;
    }
    cluster.net.heal()?;
    await_true(b, "exists (select from pgaa.conflict_history)")?;
    let took = time_until_equal(cluster)?;
    report(
        &format!("{rows} collisions are settled after"),
        &format!("{took:.1} s"),
        "10 s",
    );
    Ok(())
}

fn time_until_equal(cluster: &Cluster) -> Result<f64> {
    let digest = |node: &Node| node.sql("select count(*), sum(hashtext(thing::text)) from thing");
    let took = cluster.eventually(NEVER * 5, "all nodes have the same rows", |_| {
        let all: Vec<String> = cluster.nodes().iter().map(digest).collect::<Result<_>>()?;
        ensure!(all.iter().all(|one| *one == all[0]), "{all:?}");
        Ok(())
    })?;
    Ok(took.as_secs_f64())
}
