//! An ordinary role does on a node of a mesh what it does on a server of its own, and nothing in
//! the schemas of pglogical and of the agent.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{run, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};
use std::thread;

/// What migrations of applications do with what they own.
const MIGRATION: &str = "
    create schema shop;
    create type shop.state as enum ('open', 'paid');
    alter type shop.state add value 'sent';
    create table shop.bills (id bigserial primary key, state shop.state not null, note text);
    alter table shop.bills add column at timestamptz not null default now();
    alter table shop.bills drop column note;
    create index bills_by_time on shop.bills (at);
    drop index shop.bills_by_time;
    create view shop.open_bills as select id from shop.bills;
    create temporary table basket (id int);
    alter table basket add column amount int;
    alter table basket drop column amount;
    drop table basket;
    drop view shop.open_bills;
    drop table shop.bills;
    drop type shop.state;
    drop schema shop;
";

#[test]
fn an_ordinary_role_drops_what_it_owns_and_calls_nothing_of_pglogical() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.application_sql(MIGRATION)?;
        dumps_its_database(a)?;
        drops_replicated_tables(cluster, b)?;
        calls_nothing(a)?;
        is_closed_again(cluster, b)
    })
}

/// With what a server without the mesh can take.
fn dumps_its_database(node: &Node) -> Result<()> {
    let mut dump = node.application(node, "pg_dump");
    let written = run(dump.args(["--exclude-schema=pglogical", "--extension=plpgsql"]))?;
    ensure!(
        !written.contains("pgaa") && !written.contains("pglogical"),
        "{written}"
    );
    run(&mut node.application(node, "pg_dump")).map(drop)
}

fn drops_replicated_tables(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster.change_schema(
        "create table public.items (id uuid primary key, name text, old text);
         create table public.parts (id uuid primary key, item uuid references public.items)",
    )?;
    cluster.eventually(seconds(20), "the tables are replicated", |c| {
        c.replicates(&["public.items", "public.parts"])
    })?;
    node.application_sql("alter table public.items drop column old")?;
    node.application_sql("truncate public.parts")?;
    // PostgreSQL's own dependencies still count.
    let refused = node.application_sql("drop table public.items");
    ensure!(refused.is_err(), "a table that others refer to was dropped");
    node.application_sql("drop table public.parts; drop table public.items")?;
    cluster.eventually(seconds(20), "nothing waits for the tables", |c| {
        c.assembled()?;
        for node in c.nodes() {
            let tables = node.status()?.tables;
            ensure!(tables.replicated.is_empty() && tables.waiting.is_empty());
        }
        Ok(())
    })?;
    Ok(())
}

fn calls_nothing(node: &Node) -> Result<()> {
    for attempt in [
        "select pglogical.replicate_ddl_command('create table public.x (i int)')",
        "select pglogical.pglogical_version()",
        "select * from pglogical.subscription",
        "insert into pglogical.queue values (now(), 'postgres', '{ddl_sql}', 'Q', '\"select 1\"')",
        "create table pglogical.x (i int)",
        "select * from pgaa.local",
        "select pgaa.stamp_arrival()",
    ] {
        let said = match node.application_sql(attempt) {
            Ok(_) => "it was done".to_owned(),
            Err(error) => format!("{error:#}"),
        };
        ensure!(said.contains("permission denied"), "{attempt}: {said}");
    }
    Ok(())
}

/// As after an update of the extension with a new function, or a grant that somebody regrets.
fn is_closed_again(cluster: &Cluster, node: &Node) -> Result<()> {
    node.sql(
        "grant execute on function pglogical.pglogical_version() to public;
         grant insert on pglogical.queue to app;
         revoke usage on schema pglogical from public",
    )?;
    cluster.eventually(seconds(20), "the privileges are corrected", |_| {
        let open = node.sql(
            "select has_function_privilege('app', 'pglogical.pglogical_version()', 'execute'),
                    has_table_privilege('app', 'pglogical.queue', 'insert'),
                    has_schema_privilege('app', 'pglogical', 'usage')",
        )?;
        ensure!(open == "f|f|t", "execute, insert, usage: {open}");
        Ok(())
    })?;
    corrects_nothing_more(node)
}

/// What is right is not corrected again and again.
fn corrects_nothing_more(node: &Node) -> Result<()> {
    thread::sleep(seconds(10));
    let events = node.order(&["events", "--since=5s"])?;
    ensure!(!events.contains("prepare role"), "{events}");
    Ok(())
}

/// PostgreSQL keeps each PL/pgSQL function that a session has called, and all of them slow down every change of the
/// schema. Apply workers run thousands of statements.
const RUN_AND_KEEP_NOTHING: &str = "
    do $$
    begin
        perform from pgaa.run_as('app', null, 'select array[$1[1]]', '{a}', null, null);
        if exists (select from pg_backend_memory_contexts
                    where name = 'PL/pgSQL function' and ident ~ 'run_as_') then
            raise exception 'the session has kept a function that was dropped';
        end if;
    end $$";

#[test]
fn a_session_keeps_nothing_of_the_statements_that_it_runs_for_others() -> Result<()> {
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql(RUN_AND_KEEP_NOTHING).map(drop)
    })
}

/// Made by the role itself, and harmless on a server without replication.
const CODE: &str = "
    create function public.one(int) returns int immutable language sql as 'select $1';
    create function public.yes(text) returns bool language plpgsql as 'begin return true; end';
    create function public.far(float8, float8) returns float8 immutable language sql as 'select 1.0';
    create operator public.=== (rightarg = int, function = public.one);
    create type public.mood as enum ('low', 'high');
    create function public.told(public.mood) returns json language sql as 'select null::json';
    create function public.fired() returns trigger language plpgsql as 'begin return new; end';
    create domain public.plain as text;
    create table public.goods (id int primary key, name text);
    create trigger fires before insert on public.goods for each row execute function public.fired();
    create rule adds as on insert to public.goods do also select public.one(1)";

/// Each way to have apply workers run it.
const USES: &[&str] = &[
    "create table public.x (id int primary key check (public.one(id) = 1))",
    "create table public.x (id int primary key default public.one(1))",
    "create table public.x (id int primary key, one int generated always as (public.one(id)) stored)",
    "create table public.x (id int) partition by range ((public.one(id)))",
    "create table public.x (id int, exclude using btree (public.one(id) with =))",
    "create schema more create table x (id int check (public.one(id) = 1))",
    "create temporary table y (id int check (public.one(id) = 1));
     create table public.x (like y including all)",
    "alter table public.goods add check ((=== id) = 1)",
    "alter table public.goods add column one int default public.one(1)",
    "alter table public.goods alter name set default public.one(1)::text",
    "alter table public.goods enable always trigger fires",
    "alter table public.goods enable replica trigger fires",
    "alter table public.goods enable always rule adds",
    "create index on public.goods (public.one(id))",
    "create index on public.goods (id) where public.one(id) = 1",
    "create domain public.checked as text check (public.yes(value))",
    "alter domain public.plain add check (public.yes(value))",
    "create statistics public.s on (public.one(id)), name from public.goods",
    "create domain public.given as text default public.one(1)",
    "alter domain public.plain set default public.one(1)",
    "create table public.whole (id int primary key) partition by range (id);
     create table public.part partition of public.whole default;
     create trigger fires before insert on public.whole for each row execute function public.fired();
     alter table public.part enable always trigger fires",
    "create type public.span as range (subtype = float8, subtype_diff = public.far)",
    "create cast (public.mood as json) with function public.told(public.mood)",
    "set standard_conforming_strings = off; set search_path = pg_temp, public, pg_catalog;
     create temporary table pg_proc (oid oid);
     create table public.x (id int primary key check (public.one(id) = 1))",
];

/// These can't be rolled back.
const CONCURRENT_USES: &[&str] = &[
    "create index concurrently on public.goods (public.one(id))",
    "create index concurrently on public.goods ((=== id))",
];

/// Made by a superuser.
const FOREIGN_CODE: &str = "
    create function public.theirs(int) returns int immutable language sql as 'select $1';
    create function public.audit() returns trigger language plpgsql as 'begin return new; end'";

/// What the server module can't run as the table's owner.
const REFUSED: &[&str] = &[
    "alter table public.goods add check (table_to_xml('goods', true, true, '') is not null)",
    "alter table public.goods add check (query_to_xml(name, true, true, '') is not null)",
    "alter table public.goods add check (pg_terminate_backend(id))",
    "alter table public.goods add check (set_config('role', name, false) <> '')",
    "create operator public.!!! (rightarg = int, function = pg_cancel_backend);
     alter table public.goods add check (!!! id)",
    "create function public.f(x xml default query_to_xml('select', true, true, '')) returns bool return true",
    "create function public.f() returns bool set role = app return true;
     alter table public.goods add check (public.f())",
    "create domain public.d as int check (public.theirs(value) > 0)",
    "create function public.f(x int default public.theirs(1)) returns bool return true;
     create domain public.d as int check (public.f())",
    "create function public.f(x int default 1) returns bool return true;
     create domain public.d as int check (public.f());
     create or replace function public.f(x int default public.theirs(1)) returns bool return true",
    "alter table public.goods add g int generated always as (public.theirs(id)) stored",
    "create trigger audit before insert on public.goods for each row execute function public.audit();
     alter table public.goods enable always trigger audit",
];

fn refuses_all(node: &Node, attempts: &[&str], because: &str) -> Result<()> {
    for attempt in attempts {
        let said = match node.application_sql(attempt) {
            Ok(_) => "it was done".to_owned(),
            Err(error) => format!("{error:#}"),
        };
        ensure!(
            said.contains(because) && said.contains("HINT"),
            "{attempt}: {said}"
        );
    }
    Ok(())
}

/// A member that has published no module. The trigger keeps the agent from correcting the list of members.
const MEMBER_WITHOUT_MODULE: &str = "
    insert into pgaa.server select gen_random_uuid(), 'old', 99, '{}';
    create function public.listed() returns trigger language plpgsql as
        'begin new.members := array(select node from pgaa.server); return new; end';
    create trigger listed before update on pgaa.local for each row execute function public.listed();
    update pgaa.local set members = members";

/// What ordinary applications have.
const ALLOWED: &str = "
    create extension citext;
    create table public.usual (
        id uuid primary key default gen_random_uuid(), number bigserial, mail public.citext unique,
        state text not null default lower('OPEN') check (state in ('open', 'paid')),
        made timestamptz not null default now(), seen timestamptz default clock_timestamp(),
        price numeric(10, 2) check (price >= 0), luck float8 default random(), tags text[] default '{}',
        words tsvector generated always as (to_tsvector('english', state)) stored,
        check (seen is null or seen >= made), check (mail ~ '@' and length(mail) < 99));
    create index on public.usual (lower(state)) where price > 0;
    create index on public.usual using gin (words);
    create type public.prices as range (subtype = numeric);
    create domain public.short as text default lower('X') check (length(value) < 9);
    create statistics public.of_usual on (lower(state)), price from public.usual;
    create temporary table mine (id int default public.one(1) check (public.one(id) = 1));
    create index on mine (public.one(id))";

#[test]
fn what_other_nodes_would_run_as_superuser_is_refused() -> Result<()> {
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.application_sql(CODE)?;
        a.application_sql(ALLOWED)?;
        a.application_sql("create index concurrently on public.goods (lower(name)) where id > 5")?;
        a.sql(FOREIGN_CODE)?;
        refuses_all(a, REFUSED, "as superuser")?;
        // The other nodes lack a temporary table.
        for statement in USES
            .iter()
            .filter(|statement| !statement.contains("temporary"))
        {
            a.application_sql(&format!("begin; {statement}; rollback"))?;
        }
        a.sql_here(MEMBER_WITHOUT_MODULE)?;
        refuses_all(a, USES, "needs the current server module on old")?;
        a.refuses(
            "alter table public.goods add unique (name) deferrable",
            "server module on old",
        )?;
        refuses_all(a, CONCURRENT_USES, "as superuser")?;
        // A superuser vouches for it, and the role can't take its place.
        a.sql(
            "alter function public.one(int) owner to postgres;
             alter function public.one(int) set search_path = pg_catalog",
        )?;
        a.application_sql("create index on public.goods (public.one(id))")?;
        let replaced = a.application_sql(
            "create or replace function public.one(int) returns int language sql as 'select 2'",
        );
        ensure!(
            replaced.is_err(),
            "a function that is vouched for was replaced"
        );
        owners_are_trusted(cluster, a)
    })
}

fn owners_are_trusted(cluster: &Cluster, node: &Node) -> Result<()> {
    node.stop_agent()?;
    node.amend_agent("[security]\ntrust_table_owners = true")?;
    node.start_agent()?;
    cluster.eventually(seconds(20), "the role may use its functions", |_| {
        node.application_sql("alter table public.goods add check (public.yes(name))")
            .map(drop)
    })?;
    Ok(())
}

/// Code that was there before the agent, or that an administrator has let in.
const LET_IN: &str = "
    create function public.one(int) returns int immutable language sql as 'select $1';
    create table public.goods (id int primary key, one int generated always as (public.one(id)) stored);
    alter table public.goods owner to app";

#[test]
fn a_database_with_such_code_is_named_and_no_node_copies_it() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        a.configure_agent(&cluster.config(1))?;
        b.configure_agent(&cluster.config(1))?;
        cluster.boot(&[a])?;
        cluster.eventually(ASSEMBLY_MAX, "a is ready", |c| c.assembled_among(&[a]))?;
        a.sql(LET_IN)?;
        cluster.eventually(seconds(90), "a tells of it", |_| {
            a.tells(
                "untrusted_code",
                "(public.one(integer) has no search_path of its own)",
            )
        })?;
        cluster.boot(&[b])?;
        cluster.eventually(seconds(60), "b says why it doesn't join", |_| {
            b.tells("join_problem", "has no search_path of its own")
        })?;
        a.sql(
            "alter function public.one(int) owner to postgres;
             alter function public.one(int) set search_path = pg_catalog",
        )?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.eventually(seconds(90), "a has nothing to tell any more", |_| {
            let findings = a.status()?.findings;
            ensure!(
                findings.iter().all(|it| it.code != "untrusted_code"),
                "it is still told"
            );
            Ok(())
        })?;
        Ok(())
    })
}

/// Its statements arrive on other nodes as those of the role that ran them. Nothing that it can set or define may make one
/// of its own arrive as a superuser's.
#[test]
fn a_role_can_not_have_its_text_run_as_superuser_elsewhere() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql(include_str!("sql/forgery.sql"))?;
        cluster.await_schema(a)?;
        let attempts = a.file("forgery_attempts.sql");
        server_file(&attempts, include_str!("sql/forgery_attempts.sql"), 0o644)?;
        let mut psql = a.application(a, "psql");
        let tried = psql.args(["-Xq", "-f"]).arg(&attempts).output()?;
        let said = String::from_utf8_lossy(&tried.stderr);
        ensure!(tried.status.success(), "{said}");
        // The role has a function with this name too.
        a.sql("select upkeep.upgrade('x')")?;
        cluster.await_schema(a)?;
        for node in [a, b] {
            let found = node.sql(
                "select (select rolsuper from pg_roles where rolname = 'app'),
                        (select count(*) from pg_class where relname in ('january', 'february')),
                        (select count(*) from pg_attribute where attname = 'note'
                            and attrelid in ('public.shared'::regclass, 'upkeep.log'::regclass)),
                        (select count(*) from upkeep.precious)",
            )?;
            ensure!(found == "f|2|2|2", "{}: {found}\n{said}", node.name());
        }
        Ok(())
    })
}
