//! `@merge(rows)`: rows with one unique value become one row, and leave nothing to decide.

use super::{concurrently, play_with};
use crate::upkeep::await_row;
use crate::writes::await_checked;
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;
use std::thread::sleep;

const TAGS: &str = "
    create table tag (id bigserial primary key, name text not null unique, uses int not null default 1, colour text);
    comment on column tag.uses is '@merge(add)'; comment on constraint tag_name_key on tag is '@merge(rows)';
    create table post (id bigserial primary key, tag bigint not null references tag); create index on post (tag);
    create table label (tag bigint references tag, language text, primary key (tag, language));
    create table review (language text, tag bigint, foreign key (language, tag) references label (language, tag))";

/// Get-or-create, and a row that refers to the result.
fn post(name: &str) -> String {
    format!(
        "with t as (insert into tag (name) values ({name}) on conflict (name) do update set uses = tag.uses + 1 returning id)
         insert into post (tag) select id from t;"
    )
}

fn leaves_nothing_to_decide(cluster: &Cluster, all: [&Node; 3]) -> Result<()> {
    await_checked(cluster, &all)?;
    let incidents = "select coalesce(json_agg(i)::text || (select json_agg(h) from pgaa.conflict_history as h where error_sqlstate is not null),
                                     json_agg(i)::text, 'none') from pgaa.open_incidents() as i";
    await_admin_answer(cluster, &cluster.all(), incidents, "none")?;
    all[0].order(&["verify"]).map(drop)
}

#[test]
fn references_and_counters_follow_the_lower_key_also_through_a_relay_and_without_agents()
-> Result<()> {
    play_with(TAGS, |cluster, all @ [a, b, c]| {
        let label = |language: &str| {
            format!(
                "insert into label select id, '{language}' from tag; insert into review select '{language}', id from tag"
            )
        };
        let (rust, tags) = (
            post("'rust'"),
            "select name, uses, colour, (select count(*) from post where tag = tag.id) from tag order by 1",
        );
        all.into_iter().try_for_each(Node::stop_agent)?;
        concurrently(
            cluster,
            &[
                (a, &rust),
                (b, &rust),
                (c, &rust),
                (c, &label("de")),
                (a, &label("fr")),
                (b, &rust),
                (a, "update tag set colour = 'blue'"),
                (c, "update tag set colour = 'red'"),
            ],
        )?;
        await_admin_answer(cluster, &cluster.all(), tags, "rust|4|red|4")?;
        await_admin_answer(
            cluster,
            &cluster.all(),
            "select count(*) from review join label using (tag, language) join tag on id = tag",
            "2",
        )?;
        all.into_iter().try_for_each(Node::start_agent)?;

        cluster.net.cut("a", "c")?;
        cluster.net.cut("a", "b")?;
        for node in [a, b, a] {
            node.application_sql(&post("'go'"))?;
        }
        cluster.net.heal()?;
        cluster.net.cut("a", "c")?;
        await_admin_answer(cluster, &cluster.all(), tags, "go|3||3\nrust|4|red|4")?;
        cluster.net.heal()?;

        concurrently(
            cluster,
            &[
                (a, &post("'golang'")),
                (b, "update tag set name = 'golang' where name = 'go'"),
                (c, &post("'go'")),
            ],
        )?;
        await_admin_answer(cluster, &cluster.all(), tags, "golang|5||5\nrust|4|red|4")?;
        leaves_nothing_to_decide(cluster, all)
    })
}

#[test]
fn get_or_create_on_all_nodes_loses_no_reference_and_no_increment() -> Result<()> {
    play_with(TAGS, |cluster, all| {
        let mut load = Load::default();
        for node in all {
            load.repeat(
                node,
                (
                    "collide",
                    &post("(extract(epoch from now()) * 4)::int8::text"),
                ),
                Rate::PerSecond(40),
            )?;
        }
        for node in all {
            cluster.net.isolate(node.name())?;
            sleep(crate::seconds(2));
            cluster.net.heal()?;
            sleep(crate::seconds(1));
        }
        load.stop()?;
        all[0].order(&["wait", "--for=converged"])?;
        let wrong = "select count(*), (select count(*) > 10 from pgaa.merged_key)
                       from tag full join (select tag, count(*) from post group by 1) as p on p.tag = id where uses is distinct from count";
        await_admin_answer(cluster, &cluster.all(), wrong, "0|t")?;
        leaves_nothing_to_decide(cluster, all)
    })
}

#[test]
fn a_row_is_merged_although_a_client_takes_its_value_after_the_workers_check() -> Result<()> {
    let pause = "create function pause() returns trigger language plpgsql as
                     'begin perform pg_advisory_xact_lock_shared(new.name::int8); return new; end';
                 create trigger pause before insert on tag for each row execute function pause();
                 alter table tag enable replica trigger pause";
    play_with(&format!("{TAGS}; {pause}"), |cluster, all @ [a, b, _]| {
        // The client's row has the lower key, and then the higher one.
        for (author, receiver, names) in [(b, a, 1..=4), (a, b, 5..=8)] {
            let (client, last) = (Session::open(receiver)?, *names.end());
            let post = |name: u32| post(&format!("'{name}'"));
            for name in names.clone() {
                client.query(&format!("select pg_advisory_lock({name})"))?;
            }
            author.application_sql(&String::from_iter(names.clone().map(post)))?;
            for name in names {
                let waits = format!(
                    "select from pg_locks where locktype = 'advisory' and objid = {name} and not granted"
                );
                await_row(cluster, receiver, &waits)?;
                client.query(&post(name))?;
                client.query(&format!("select pg_advisory_unlock({name})"))?;
            }
            let tags = "select count(*), min(uses), max(uses), (select count(*) / 2 from post join tag on tag.id = tag) from tag";
            await_admin_answer(cluster, &cluster.all(), tags, &format!("{last}|2|2|{last}"))?;
            leaves_nothing_to_decide(cluster, all)?;
        }
        Ok(())
    })
}

#[test]
fn an_index_takes_the_mark_too_but_only_a_unique_one() -> Result<()> {
    let schema = "create table person (id uuid primary key default gen_random_uuid(), mail text, name text, boss uuid references person);
        create unique index mail on person (lower(mail)); create index name on person (name); comment on index mail is '@merge(rows)'";
    play_with(schema, |cluster, all @ [a, b, _]| {
        a.refuses(
            "comment on index name is '@merge(rows)'",
            "it is not unique",
        )?;
        a.refuses(
            "comment on index mail is '@merge(row)'",
            "takes @merge(rows)",
        )?;
        a.refuses(
            "comment on constraint person_pkey on person is '@merge(rows)'",
            "one row already",
        )?;
        a.refuses(
            "comment on constraint person_boss_fkey on person is '@merge(rows)'",
            "needs a unique constraint",
        )?;
        let hire = |mail: &str, name: &str| {
            format!("with p as (insert into person (mail, name) values ('{mail}', '{name}') returning id)
                     insert into person (mail, boss) select '{name}', id from p")
        };
        concurrently(
            cluster,
            &[(a, &hire("boss", "earlier")), (b, &hire("BOSS", "later"))],
        )?;
        let staff = "select b.name, count(*), (select count(*) from person) from person as p join person as b on b.id = p.boss group by 1";
        await_admin_answer(cluster, &cluster.all(), staff, "later|2|3")?;
        leaves_nothing_to_decide(cluster, all)?;

        cluster.change_schema("comment on index mail is null")?;
        concurrently(
            cluster,
            &[
                (a, "insert into person (mail) values ('x')"),
                (b, "insert into person (mail) values ('X')"),
            ],
        )?;
        await_admin_answer(
            cluster,
            &cluster.all(),
            "select kind from pgaa.open_incidents()",
            "removed",
        )?;
        ensure!(a.sql("select mail from person where lower(mail) = 'x'")? == "X");
        Ok(())
    })
}
