//! Unique, exclusion and foreign-key constraints hold across nodes, and most values cost no request.

use super::{
    Cases, ensure_no_conflict, hold, outcome, play_with_locks, requests_of, while_waiting,
    write_everywhere,
};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;
use std::thread;

const SCHEMA: &str = "
    create extension citext; create extension btree_gist; create extension \"uuid-ossp\";
    create type color as enum ('red', 'blue');
    create table person (id serial primary key, mail text unique, name varchar, is_active bool default true, visits int default 0);
    create unique index on person (lower(name)) where is_active;
    create table loose (nick citext unique, amount numeric unique, color color unique, tags text[] unique, code name unique, place int unique deferrable);
    create table single (a int, b text, unique nulls not distinct (a, b));
    create table booking (id serial primary key, room int, during int4range, exclude using gist (room with =, during with &&));
    create table event (day int, id int, primary key (day, id)) partition by list (day);
    create table event_1 partition of event for values in (1);
    create table product (id int primary key, sku text unique, stock int default 0);
    create table review (id serial primary key, product int references product on delete cascade on update cascade);
    create table line (id serial primary key, sku text references product (sku) deferrable initially deferred);
    create table tag (name text unique, uses int); create table label (tag text references tag (name))";

const ROWS: &str = "
    delete from person; delete from loose; delete from single; delete from booking; delete from event;
    delete from line; delete from product; delete from label; delete from tag;
    insert into person (id, mail, name, is_active) values (-1, 'old', 'Old', false), (-2, 'other', 'Other', true);
    insert into product values (1, 'a'), (2, 'b'); insert into tag values ('t', 0)";

const KIM: &str = "insert into person (mail) values ('kim')";
const REVIEW: &str = "insert into review (product) values (1)";
const REMOVE: &str = "delete from product where id = 1";

const CASES: Cases = Cases {
    rows: ROWS,
    waiting: &[
        [KIM, "commit", KIM, "23505"],
        [
            KIM,
            "rollback",
            "insert into person (mail) values ('kim') returning mail",
            "kim",
        ],
        [
            KIM,
            "commit",
            "insert into person (mail) values ('kim') on conflict do nothing returning mail",
            "",
        ],
        [
            KIM,
            "commit",
            "insert into person (mail) values ('kim') on conflict (mail) do update set visits = person.visits + 1 returning visits",
            "1",
        ],
        [
            KIM,
            "commit",
            "insert into person (mail) select unnest('{a, b, c, d, kim}'::text[])",
            "23505",
        ],
        [
            KIM,
            "commit",
            "update person set mail = 'kim' where id = -1",
            "23505",
        ],
        [
            "insert into person (mail) select g::text from generate_series(1, 500) g",
            "commit",
            "insert into person (mail) values ('499')",
            "23505",
        ],
        [
            "savepoint s; insert into person (mail) values ('kim')",
            "rollback to s",
            "insert into person (mail) values ('kim') returning mail",
            "kim",
        ],
        [
            "delete from person where id = -1",
            "commit",
            "insert into person (mail) values ('old') returning mail",
            "old",
        ],
        [
            "update person set mail = 'new' where id = -1",
            "commit",
            "insert into person (mail) values ('old') returning mail",
            "old",
        ],
        [
            "insert into person (name) values ('KIM')",
            "commit",
            "insert into person (name) values ('kim')",
            "23505",
        ],
        [
            "update person set is_active = true where id = -1",
            "commit",
            "insert into person (name) values ('OLD')",
            "23505",
        ],
        [
            "insert into person (id) values (9000)",
            "commit",
            "insert into person (id) values (9000)",
            "23505",
        ],
        [
            "insert into person (mail) values (repeat('x', 2000))",
            "commit",
            "insert into person (mail) values (repeat('x', 2000))",
            "23505",
        ],
        [
            "insert into loose (nick) values ('Kim')",
            "commit",
            "insert into loose (nick) values ('kIM')",
            "23505",
        ],
        [
            "insert into loose (amount) values (4)",
            "commit",
            "insert into loose (amount) values (4.00)",
            "23505",
        ],
        [
            "insert into loose (color) values ('blue')",
            "commit",
            "insert into loose (color) values ('blue')",
            "23505",
        ],
        [
            "insert into loose (tags) values ('{a, b}')",
            "commit",
            "insert into loose (tags) values ('{a, b}')",
            "23505",
        ],
        [
            "insert into loose (code) values ('c')",
            "commit",
            "insert into loose (code) values ('c')",
            "23505",
        ],
        [
            "insert into loose (place) values (1)",
            "commit",
            "insert into loose (place) values (1)",
            "23505",
        ],
        [
            "insert into single values (1, null)",
            "commit",
            "insert into single values (1, null)",
            "23505",
        ],
        [
            "insert into booking (room, during) values (1, '[1, 5)')",
            "commit",
            "insert into booking (room, during) values (1, '[4, 9)')",
            "23P01",
        ],
        [
            "insert into event values (1, 1)",
            "commit",
            "insert into event_1 values (1, 1)",
            "23505",
        ],
        [REMOVE, "commit", REVIEW, "23503"],
        [
            REMOVE,
            "rollback",
            "insert into review (product) values (1) returning product",
            "1",
        ],
        [
            REVIEW,
            "commit",
            "delete from product where id = 1; select count(*) from review",
            "0",
        ],
        [
            REVIEW,
            "commit",
            "update product set id = 7 where id = 1; select product from review",
            "7",
        ],
        [
            "update product set id = 7 where id = 1",
            "commit",
            REVIEW,
            "23503",
        ],
        [
            "insert into line (sku) values ('a'); set constraints all immediate",
            "commit",
            REMOVE,
            "23503",
        ],
        [
            "update product set sku = 'z' where id = 1",
            "commit",
            "insert into line (sku) values ('a')",
            "23503",
        ],
        [
            "update product set stock = 1 where id = 1; delete from product where id = 1",
            "commit",
            REVIEW,
            "23503",
        ],
        [
            "select from product where id = 1 for update",
            "delete from product where id = 1; commit",
            "delete from product where id = 1 returning id",
            "",
        ],
        [
            REVIEW,
            "update product set stock = 1 where id = 1; commit",
            "delete from product where id = 1 returning stock",
            "1",
        ],
        [
            "insert into label values ('t')",
            "commit",
            "update tag set uses = 1; delete from tag",
            "23503",
        ],
        [
            "delete from tag",
            "commit",
            "insert into label values ('t')",
            "23503",
        ],
    ],
    at_once: &[
        [
            KIM,
            "insert into person (mail) values ('lee') returning mail",
            "lee",
        ],
        [
            KIM,
            "set lock_timeout = '300ms'; insert into person (mail) values ('kim')",
            "55P03",
        ],
        [
            "insert into person (mail) select g::text from generate_series(1, 5000) g",
            "insert into person (mail) values ('lee') returning mail",
            "lee",
        ],
        [
            "insert into person (mail) values (null)",
            "insert into person (mail) values (null) returning visits",
            "0",
        ],
        [
            "insert into person (name) values ('kim')",
            "insert into person (name, is_active) values ('kim', false) returning name",
            "kim",
        ],
        [
            "insert into booking (room, during) values (1, '[1, 5)')",
            "insert into booking (room, during) values (2, '[1, 5)') returning room",
            "2",
        ],
        [
            REVIEW,
            "insert into review (product) values (1) returning product",
            "1",
        ],
        [
            REVIEW,
            "update product set stock = 5 where id = 1 returning stock",
            "5",
        ],
        [REVIEW, "delete from product where id = 2 returning id", "2"],
        [
            "update product set stock = 5 where id = 1",
            "insert into review (product) values (1) returning product",
            "1",
        ],
    ],
};

/// Two sessions of one node are the control.
#[test]
fn constraints_have_the_results_of_one_server() -> Result<()> {
    play_with_locks(3, "", |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.change_schema(SCHEMA)?;
        for (author, pair) in [(a, [a, a]), (a, [a, b]), (c, [b, a])] {
            CASES.check(cluster, author, pair)?;
        }
        // The holder has generated the key, and has asked nobody.
        for column in [
            "id int generated by default as identity",
            "id uuid default gen_random_uuid()",
        ] {
            cluster.change_schema(&format!(
                "drop table if exists made; create table made ({column} primary key)"
            ))?;
            let holder = hold(b, "")?;
            let again = format!(
                "insert into made values ('{}')",
                holder.text("insert into made default values returning id")?
            );
            ensure!(
                while_waiting(cluster, (a, &again), || holder.query("commit").map(drop))?
                    == "23505"
            );
        }
        ensure_no_conflict(cluster)
    })
}

/// Each row has two unique values, which the nodes must not take in different orders.
#[test]
fn of_simultaneous_sign_ups_exactly_one_succeeds() -> Result<()> {
    play_with_locks(3, "", |cluster| {
        let all = cluster.all();
        cluster.change_schema(SCHEMA)?;
        let sign_up = |node: &Node| {
            let session = Session::open(node)?;
            let insert = |it| {
                outcome(session.text(&format!(
                    "insert into person (mail, name) values ('m{it}', 'n{it}') returning 1"
                )))
            };
            (0..200).map(insert).collect::<Result<Vec<_>>>()
        };
        let answers = thread::scope(|scope| {
            let clients: Vec<_> = all
                .iter()
                .map(|node| scope.spawn(|| sign_up(node)))
                .collect();
            clients
                .into_iter()
                .map(|it| it.join().ok().context("panicked")?)
                .collect::<Result<Vec<_>>>()
        })?;
        let count = |answer: &str| answers.iter().flatten().filter(|it| *it == answer).count();
        ensure!((count("1"), count("23505")) == (200, 400), "{answers:?}");
        await_answer(cluster, &all, "select count(*) from person", "200")?;
        ensure_no_conflict(cluster)
    })
}

#[test]
fn generated_keys_lookups_and_a_sites_prefix_cost_no_request() -> Result<()> {
    play_with_locks(2, "", |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.change_schema(&format!(
            "{SCHEMA};
             create table sale (id bigint generated always as identity primary key, token uuid unique default gen_random_uuid(),
                                old_token text unique default uuid_generate_v4(), product int references product);
             create table item (sale bigint references sale, line int, primary key (sale, line));
             create sequence entity_seq; create table entity (id bigint primary key);
             create table invoice (tenant text, number int, primary key (tenant, number))"
        ))?;
        write_everywhere(cluster, a, ROWS)?;
        let cost = |node: &Node, statements: &str| {
            let before = requests_of(node)?;
            node.application_sql(statements)?;
            anyhow::Ok(requests_of(node)? - before)
        };
        for free in [
            "with new as (insert into sale (product) values (1), (2) returning id) insert into item select id, generate_series(1, 3) from new",
            "insert into entity values (nextval('entity_seq'))",
            "update sale set product = 2",
        ] {
            ensure!(cost(b, free)? == 0, "{free}");
        }
        ensure!(cost(b, "insert into person (mail, name) values ('kim', 'Kim')")? == 1);
        let bulk = cost(
            b,
            "insert into person (mail) select g::text from generate_series(1, 20000) g",
        )?;
        ensure!(bulk < 100, "{bulk} requests");
        for numbers in ["1, 100", "101, 200"] {
            for node in all {
                let found = cost(
                    node,
                    &format!(
                        "insert into invoice select '{}', generate_series({numbers})",
                        node.name()
                    ),
                )?;
                ensure!(found == 0 || numbers == "1, 100", "{found} requests");
            }
        }
        a.refuses("insert into invoice values ('b', 200)", "duplicate key")?;
        ensure_no_conflict(cluster)
    })
}
