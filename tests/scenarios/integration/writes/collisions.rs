//! A row that can't be written stops nothing, and collisions are settled while applications write.

use super::{await_checked, play_with};
use crate::seconds;
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::node::Node;

#[test]
fn streams_continue_past_all_kinds_of_refused_rows_without_agents() -> Result<()> {
    let schema = "create table person (id int primary key, mail text unique);
        insert into person select i, i from generate_series(1, 2000) as i;
        create table seat (id int primary key, place int unique deferrable initially deferred); insert into seat values (1, 1), (2, 2);
        create table price (id int primary key, cents int, note text); create table audit (id int primary key)";
    play_with(schema, |cluster, all @ [a, b, c]| {
        c.sql_here("alter table public.price add constraint cheap check (cents < 900)")?;
        all.into_iter().try_for_each(Node::stop_agent)?;
        cluster.net.isolate("a")?;
        for (node, first) in [(a, 0), (b, 1000)] {
            node.application_sql(&format!(
                "do 'begin for i in 1..1000 loop update person set mail = ''new'' || i where id = i + {first};
                                                 insert into audit values (i + {first}); commit; end loop; end'"
            ))?;
            node.application_sql(&format!("update seat set place = 9 where id = 1 + {first} / 1000; insert into audit values (-1 - {first})"))?;
        }
        a.application_sql("insert into price select i, i, repeat('x', 100000 * (i / 1000)) from generate_series(1, 1000) as i")?;
        cluster.net.heal()?;
        await_answer(cluster, &all, "select count(*) from audit", "2002")?;
        await_answer(
            cluster,
            &[c],
            "select count(*), max(cents) from price",
            "899|899",
        )?;
        let kept = c.sql(
            "select count(*), max(length(remote_tuple ->> 'note')), min(error_sqlstate) from pgaa.conflict_history
              where conflict_type = 'skipped_change' and object_name = 'price'",
        )?;
        ensure!(kept == "101|100000|23514", "{kept}");
        c.sql_here("alter table public.price drop constraint cheap")?;
        all.into_iter().try_for_each(Node::start_agent)?;
        let rows = "select count(*) filter (where mail = case when id > 1000 then 'new' || id - 1000 else id::text end),
                           (select string_agg(place::text, ' ' order by id) from seat), (select count(*) from price) from person";
        await_answer(cluster, &all, rows, "2000|1 9|1000")?;
        let events = c.order(&["events"])?;
        ensure!(
            events.contains("transaction_skipped") && events.contains("public.price"),
            "{events}"
        );
        await_checked(cluster, &all)
    })
}

#[test]
fn rows_that_are_being_written_end_as_one_on_all_nodes() -> Result<()> {
    collide_while_writing(0)
}

#[test]
fn rows_that_are_being_written_end_as_one_while_all_streams_lag() -> Result<()> {
    collide_while_writing(8)
}

fn collide_while_writing(lag_s: u64) -> Result<()> {
    let schema = format!(
        "create table device (id bigserial primary key, name text unique, seen timestamptz);
        create table person (id int primary key, mail text unique, seen timestamptz); insert into person values (1, '1'), (2, '2'), (3, '3');
        create table delay (id bigserial primary key, until timestamptz default now() + '{lag_s} s');
        create function wait() returns trigger language plpgsql as $$ begin perform pg_sleep_until(new.until); return new; end $$;
        create trigger wait before insert on delay for each row execute function wait(); alter table delay enable replica trigger wait"
    );
    play_with(&schema, |cluster, all| {
        let upsert = "insert into device (name) values ('pump') on conflict (name) do update set seen = clock_timestamp();
            update person set seen = clock_timestamp() where mail = 'same';";
        cluster.net.isolate("a")?;
        cluster.net.isolate("b")?;
        let (mut load, mut contenders) = (Load::default(), Vec::new());
        for (node, id) in all.into_iter().zip(1..) {
            node.application_sql(&format!(
                "update person set mail = 'same' where id = {id}; {upsert}"
            ))?;
            let device = node.application_sql("select id from device")?;
            contenders.push(format!("('removed', {device}), ('undone', {id})"));
            load.repeat(node, ("collide", upsert), Rate::PerSecond(20))?;
            load.repeat(
                node,
                ("delay", "insert into delay default values"),
                Rate::PerSecond(2),
            )?;
        }
        cluster.net.heal()?;
        let holders = "select (select id from device), (select id from person where mail = 'same'),
                              (select count(*) from person where mail = id::text)";
        cluster.eventually(
            seconds(60 + 10 * lag_s),
            "all nodes have the same two rows, and the others are undone",
            |_| {
                let found = all.map(|node| node.application_sql(holders).unwrap_or_default());
                ensure!(
                    found
                        .iter()
                        .all(|one| *one == found[0] && one.ends_with("|2"))
                        && !found[0].split('|').any(str::is_empty),
                    "{found:?}"
                );
                Ok(())
            },
        )?;
        load.stop()?;
        await_checked(cluster, &all)?;
        // A write in transit can reverse a decision, so the final winner may be on record too.
        let wrong = all[0].sql(&format!(
            "with contender(kind, id) as (values {}),
                  winner as (select 'removed', id from device union select 'undone', id from person where mail = 'same'),
                  loser as (table contender except table winner),
                  recorded as (select kind, key[1]::int8 from pgaa.open_incidents() except table winner)
             (table loser except table recorded) union (table recorded except table loser)",
            contenders.join(", ")
        ))?;
        ensure!(
            wrong.is_empty(),
            "the incidents are not those of the losing rows: {wrong}"
        );
        all[0].order(&["verify"]).map(drop)
    })
}

#[test]
fn a_thousand_incidents_are_one_line_and_one_command() -> Result<()> {
    let schema = "create table product (id bigserial primary key, sku int unique, site text);
        create table stock (id bigserial primary key, product bigint references product); create index on stock (product)";
    play_with(schema, |cluster, all @ [a, b, c]| {
        cluster.net.isolate("a")?;
        for node in [a, b] {
            node.application_sql(&format!(
                "insert into product (sku, site) select generate_series(1, 1000), '{}'",
                node.name()
            ))?;
        }
        a.application_sql("insert into stock (product) select id from product where sku <= 5")?;
        cluster.net.heal()?;
        await_answer(
            cluster,
            &all,
            "select count(*), min(site) from product",
            "1000|b",
        )?;
        await_checked(cluster, &all)?;
        let command = [
            "conflict",
            "merge",
            "--all",
            "--table",
            "public.product",
            "--kind",
            "removed",
        ];
        cluster.eventually(seconds(30), "one line shows them", |_| {
            let shown = c.order(&["conflict", "show"])?;
            let mut lines = shown.lines().filter(|line| line.contains("removed"));
            ensure!(
                lines
                    .next()
                    .is_some_and(|line| line.starts_with("1000 incidents")
                        && line.ends_with(&command[2..].join(" "))),
                "{shown}"
            );
            ensure!(lines.next().is_none(), "{shown}");
            Ok(())
        })?;
        ensure!(
            !c.ask(&["conflict", "accept", "--all", "--table", "none"])?
                .status
                .success()
        );
        ensure!(c.order(&command)?.contains("merged: 1000"));
        await_answer(
            cluster,
            &all,
            "select count(*) from stock join product on product.id = stock.product",
            "5",
        )?;
        cluster
            .eventually(seconds(30), "no incident is left", |_| {
                ensure!(a.order(&["conflict", "show"])?.contains("no incident"));
                Ok(())
            })
            .map(drop)
    })
}

#[test]
fn a_truncate_that_fails_on_a_node_empties_its_table_there_too() -> Result<()> {
    play_with(
        "create table log (id int primary key); insert into log values (1), (2)",
        |cluster, all @ [a, b, _]| {
            b.sql_here(
            "create function public.refuse() returns trigger language plpgsql as $$ begin raise 'not here'; end $$;
             create trigger refuse before truncate on public.log execute function public.refuse();
             alter table public.log enable always trigger refuse",
        )?;
            a.application_sql("truncate log; insert into log values (2), (3)")?;
            await_answer(cluster, &all, "select id from log order by 1", "2 3")?;
            cluster
                .eventually(seconds(30), "an event says so", |_| {
                    ensure!(b.order(&["events"])?.contains("tables_emptied"));
                    Ok(())
                })
                .map(drop)
        },
    )
}

#[test]
fn wait_covers_the_pending_repairs() -> Result<()> {
    play_with(
        "create table product (id bigserial primary key, sku int unique, site text)",
        |cluster, all @ [a, b, c]| {
            cluster.net.isolate("a")?;
            for node in [a, b] {
                node.application_sql(&format!(
                    "insert into product (sku, site) select generate_series(1, 300), '{}'",
                    node.name()
                ))?;
            }
            cluster.net.heal()?;
            let waited = c.ask_within(190, &["wait", "--for=repaired", "--timeout=3m"])?;
            ensure!(waited.status.success(), "{waited:?}");
            for node in all {
                ensure!(node.sql("select count(*), min(site), (select count(*) from pgaa.suspects) from public.product")? == "300|b|0");
            }
            Ok(())
        },
    )
}
