//! A node that was down has two backlogs, and the shorter one depends on the longer one.

use super::{await_direct, ensure_nothing_recorded, play_with, watch};
use anyhow::Result;
use pgaa_harness::answers::await_answer;
use pgaa_harness::node::Node;

/// Makes this node's backlog the longer one.
fn write_bulk(node: &Node) -> Result<()> {
    node.application_sql("insert into bulk select generate_series(1, 100000)")
        .map(drop)
}

#[test]
fn a_node_that_catches_up_shows_no_payment_without_its_order() -> Result<()> {
    const STATE: &str = "select concat_ws(' ', (select count(*) from orders where state = 'paid'),
        (select count(*) from orders), (select count(*) from payment),
        (select string_agg(id || mail, ',' order by id) from account))";
    const RIGHT: &str = "450 450 450 0old0,2old1,4old2,6old3,8old4,9user";
    let schema = "create table orders (id int primary key, state text not null);
        create table payment (id int primary key references orders on delete cascade);
        create table account (id int primary key, mail text unique not null);
        create table bulk (id int primary key)";
    play_with(schema, |cluster, all @ [a, b, c]| {
        c.stop_postgres()?;
        write_bulk(a)?;
        for round in 0..5 {
            // The unique value passes from one row to the next, and from node to node.
            let (first, account) = (round * 100, round * 2);
            a.application_sql(&format!(
                "insert into orders select g, 'new' from generate_series({first}, {first} + 99) as g;
                 delete from account where mail = 'user'; insert into account values ({account}, 'user')"
            ))?;
            let newest = "select max(id) from account";
            await_answer(cluster, &[b], newest, &account.to_string())?;
            b.application_sql(&format!(
                "insert into payment select id from orders where state = 'new';
                 update orders set state = 'paid' where state = 'new'; delete from orders where id % 10 = 0;
                 update account set mail = 'old{round}' where mail = 'user';
                 insert into account values ({account} + 1, 'user')"
            ))?;
            await_answer(cluster, &[a], newest, &(account + 1).to_string())?;
        }
        c.start_postgres()?;
        let no_orphan = "not exists (select id from payment except select id from orders)";
        watch(c, no_orphan, STATE, RIGHT)?;
        await_direct(cluster)?;
        ensure_nothing_recorded(cluster, &all)?;
        await_answer(cluster, &all, STATE, RIGHT)
    })
}

#[test]
fn a_node_that_was_down_migrates_and_truncates_the_rows_that_the_author_had() -> Result<()> {
    const STATE: &str = "select concat_ws(' ', (select string_agg(p::text, '' order by id) from price as p),
        (select string_agg(i::text, '') from item as i), (select string_agg(id::text, ',') from cache))";
    const RIGHT: &str = "(1,500)(2,5000000000) (1,7) 2";
    let schema = "create table price (id int primary key, amount int); create table item (id int primary key);
        create table cache (id int primary key); create table bulk (id int primary key)";
    play_with(schema, |cluster, all @ [a, b, c]| {
        c.stop_postgres()?;
        write_bulk(b)?;
        b.application_sql(
            "insert into price values (1, 5); insert into item values (1); insert into cache values (1)",
        )?;
        await_answer(cluster, &[a], "table cache", "1")?;
        a.application_sql("alter table price alter amount type bigint using amount * 100")?;
        a.application_sql(
            "alter table item add stock int default 7; alter table item alter stock drop default",
        )?;
        a.application_sql("truncate cache")?;
        await_answer(cluster, &[b], "select count(*) from cache", "0")?;
        // These need the other stream first.
        b.application_sql(
            "insert into price values (2, 5000000000); insert into cache values (2)",
        )?;
        c.start_postgres()?;
        await_answer(cluster, &all, STATE, RIGHT)?;
        await_direct(cluster)?;
        ensure_nothing_recorded(cluster, &all)?;
        await_answer(cluster, &all, STATE, RIGHT)
    })
}
