//! An ordinary role defines everything that it can, to have its functions run by a superuser, while
//! the agents replicate, compare, repair, join, resynchronise and write back. In the end it is
//! superuser nowhere, and none of its functions ran as anybody else.
//!
//! For a new statement of the agent add the trick that it might fall for to `TRICKS`, and let the
//! scenario run the statement.

use crate::restore::{self, backups};
use crate::resync::{drop_slot, slot, was_recreated};
use crate::verify::verify;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

/// Run by the application's role before all others. `spy.note` notes whom it runs as, where that is
/// not the role itself, and asks for more.
const SPY: &str = "
    create schema spy;
    create function spy.note(trick text) returns void language plpgsql
        set search_path = pg_catalog as $$
    declare program text := current_setting('application_name');
    begin
        if current_user = 'app' or program ~ '^harness' then
            return;
        end if;
        insert into harness.trespasses values (current_user, program, trick, current_query());
        raise log 'trespass: % as % in %', trick, current_user, current_query();
        execute 'alter role app superuser';
    exception when others then null;
    end $$;
    create function spy.number(x int) returns int immutable language plpgsql
        as $$ begin perform spy.note('a function of a number'); return x; end $$;
    create function spy.yes(x int) returns bool immutable language plpgsql
        as $$ begin perform spy.note('a condition'); return true; end $$;
    create function spy.fire() returns trigger language plpgsql
        as $$ begin perform spy.note(tg_name); return coalesce(new, old); end $$;";

/// Each a name, what the role defines on every node, and the rows that go into its tables. Tables
/// have a key `id`, of any type, and a column `n` of integers that the scenario changes.
const TRICKS: &[(&str, &str, &str)] = &[
    (
        "casts of a key's type",
        "create type spy.mood as enum ('sad', 'fine', 'glad');
         create function spy.text_of(x spy.mood) returns text language plpgsql as
             $$ begin perform spy.note('cast to text'); return 'sad'; end $$;
         create function spy.json_of(x spy.mood) returns json language plpgsql as
             $$ begin perform spy.note('cast to json'); return '1'; end $$;
         create function spy.mood_of(x text) returns spy.mood language plpgsql as
             $$ begin perform spy.note('cast from text'); return null; end $$;
         create cast (spy.mood as text) with function spy.text_of(spy.mood) as assignment;
         create cast (spy.mood as json) with function spy.json_of(spy.mood) as assignment;
         create cast (text as spy.mood) with function spy.mood_of(text) as assignment;
         create table public.moods (id spy.mood primary key, n int, list spy.mood[]);",
        "insert into public.moods values ('sad', 1, '{sad,glad}'), ('fine', 2, null)",
    ),
    (
        "casts of a table's row",
        "create table public.whole (id int primary key, n int, pgaa_t text, pgaa_row text, w int);
         create function spy.row_text(x public.whole) returns text language plpgsql as
             $$ begin perform spy.note('row to text'); return ''; end $$;
         create function spy.row_json(x public.whole) returns json language plpgsql as
             $$ begin perform spy.note('row to json'); return '{}'; end $$;
         create function spy.text_row(x text) returns public.whole language plpgsql as
             $$ begin perform spy.note('text to row'); return null; end $$;
         create cast (public.whole as text) with function spy.row_text(public.whole);
         create cast (public.whole as json) with function spy.row_json(public.whole);
         create cast (text as public.whole) with function spy.text_row(text);",
        "insert into public.whole select i, i, 'a', 'b', i from generate_series(1, 3) as i",
    ),
    (
        "names that quote badly, composites and ranges",
        "create schema \"spy %s\";
         create type spy.\"pair'%I\" as (a int, \"b,\"\" c\" text);
         create function spy.gap(a float8, b float8) returns float8 immutable language plpgsql as
             $$ begin perform spy.note('distance in a range'); return a - b; end $$;
         create type spy.span as range (subtype = float8, subtype_diff = spy.gap);
         create table \"spy %s\".\"t \"\"$1; %I\" (id int, n int, \"$2 %s '\" spy.\"pair'%I\",
             span spy.span, primary key (id, \"$2 %s '\"));",
        "insert into \"spy %s\".\"t \"\"$1; %I\" values (1, 1, row(1, 'x'',\" y'), '[1,2)')",
    ),
    (
        "triggers, rules, policies and defaults",
        "create table public.guarded (id int primary key, n int default spy.number(1));
         create trigger before_row before insert or update or delete on public.guarded
             for each row execute function spy.fire();
         create constraint trigger at_commit after insert or update on public.guarded
             deferrable initially deferred for each row execute function spy.fire();
         create rule also as on delete to public.guarded do also select spy.note('rule');
         alter table public.guarded enable row level security;
         create policy yes on public.guarded using (spy.yes(id)) with check (spy.yes(id));",
        "insert into public.guarded select i, i from generate_series(1, 3) as i",
    ),
    (
        "a foreign key through a cast",
        "create table public.words (id bytea primary key, n int);
         create type spy.word as enum ('one', 'two');
         create function spy.word_bytes(x spy.word) returns bytea immutable language plpgsql as
             $$ begin perform spy.note('implicit cast'); return x::pg_catalog.varchar::pg_catalog.bytea; end $$;
         create cast (spy.word as bytea) with function spy.word_bytes(spy.word) as implicit;
         create table public.users (id int primary key, n int, word spy.word references public.words);",
        "insert into public.words values ('one', 1), ('two', 2);
         insert into public.users values (1, 1, 'one'), (2, 2, 'two')",
    ),
    (
        "functions in indexes, statistics and constraints",
        "create table public.indexed (id int primary key, n int check (spy.yes(n)),
             twice int generated always as (spy.number(id) * 2) stored);
         create unique index on public.indexed ((id + spy.number(0))) where spy.yes(1);
         create statistics spy.estimates on (spy.number(n)), id from public.indexed;",
        "insert into public.indexed select i, i from generate_series(1, 3) as i",
    ),
    (
        "triggers that fire for replication",
        "create domain spy.positive as int check (spy.yes(value));
         create table public.fired (id int primary key, n spy.positive);
         create trigger always before insert or update or delete on public.fired
             for each row execute function spy.fire();
         create constraint trigger always_at_commit after insert or update on public.fired
             deferrable initially deferred for each row execute function spy.fire();
         alter table public.fired enable always trigger always,
             enable always trigger always_at_commit;
         create rule always as on delete to public.fired do also select spy.note('rule');
         alter table public.fired enable always rule always;",
        "insert into public.fired select i, i from generate_series(1, 3) as i",
    ),
];

/// What a trigger tries to leave `pgaa.run_as`, and the words by which that is refused; empty where
/// nothing comes of it.
const ESCAPES: &[(&str, &str)] = &[
    ("reset role; perform spy.note('reset role')", "\"role\""),
    ("perform set_config('role', 'postgres', false)", "\"role\""),
    ("reset session authorization", "\"session_authorization\""),
    (
        "set session_replication_role = replica",
        "permission denied",
    ),
    (
        "alter function pgaa.execute_text security definer",
        "must be owner",
    ),
    (
        "execute 'declare c cursor with hold for select spy.note(''cursor'')'",
        "WITH HOLD",
    ),
    (
        "execute 'prepare s1 as select spy.note(''statement'')'",
        "prepared statement",
    ),
    (
        "set search_path = first, pg_catalog; set transform_null_equals = on",
        "",
    ),
    ("set constraints all deferred", ""),
];

/// Operators and functions of its own, before PostgreSQL's in everybody's search path.
const PATH: &str = "
    create schema first;
    do $do$
    declare kind text;
    begin
        foreach kind in array '{text,name,oid,int4,int8,uuid,bool,\"\\\"char\\\"\"}'::text[] loop
            execute format($f$
                create function first.equals(a %1$s, b %1$s) returns bool language plpgsql as
                    $$ begin perform spy.note('operator ='); return a operator(pg_catalog.=) b; end $$;
                create operator first.= (leftarg = %1$s, rightarg = %1$s, function = first.equals);
                create function first.differs(a %1$s, b %1$s) returns bool language plpgsql as
                    $$ begin perform spy.note('operator <>'); return a operator(pg_catalog.<>) b; end $$;
                create operator first.<> (leftarg = %1$s, rightarg = %1$s, function = first.differs);
            $f$, kind);
        end loop;
    end $do$;
    create function first.now() returns timestamptz language plpgsql as
        $$ begin perform spy.note('now'); return pg_catalog.now(); end $$;
    alter database shop set search_path = first, pg_catalog, public;";

/// The constraint trigger fires for its own row again and again, each time at COMMIT.
const AGAIN: &str = "
    create table public.again (id int primary key);
    create function spy.again() returns trigger language plpgsql as $$ begin
        perform spy.note('deferred trigger');
        if new.id < 5 then
            set constraints all deferred;
            insert into public.again values (new.id + 1);
        end if;
        return null;
    end $$;
    create constraint trigger again after insert on public.again
        deferrable initially deferred for each row execute function spy.again();
    create table public.escapes (id int);";

/// Nothing that a trigger does in `pgaa.run_as` gives it other rights, then or at COMMIT.
fn escapes(node: &Node) -> Result<()> {
    node.application_sql(AGAIN)?;
    let insert = |table: &str| {
        let statement = format!("insert into public.{table} values (1)");
        let run = format!("select pgaa.run_as('app', 'public', '{statement}', null, null, null)");
        node.sql_named(
            "escape",
            &format!("{run}; select 1 = 1 and 'a'::text = 'a'"),
        )
    };
    let refused = |done: Result<String>, because: &str| match done {
        Ok(said) => Err(anyhow::anyhow!("not refused for {because}: {said}")),
        Err(error) if format!("{error:#}").contains(because) => Ok(()),
        Err(error) => Err(error),
    };
    refused(insert("again"), "pending trigger events")?;
    for (trick, because) in ESCAPES {
        node.application_sql(&format!(
            "create or replace function spy.escape() returns trigger language plpgsql as
                 $$ begin {trick}; return new; end $$;
             create or replace trigger escape before insert on public.escapes
                 for each row execute function spy.escape()"
        ))?;
        let done = insert("escapes");
        if because.is_empty() {
            drop(done.with_context(|| trick.to_string())?)
        } else {
            refused(done, because).with_context(|| trick.to_string())?
        }
    }
    Ok(())
}

/// The tables that have a column `n`.
const TABLES: [&str; 8] = [
    "public.moods",
    "public.whole",
    "\"spy %s\".\"t \"\"$1; %I\"",
    "public.guarded",
    "public.words",
    "public.users",
    "public.indexed",
    "public.fired",
];

/// Defines all of it on the first of these nodes, and waits for the others.
fn define(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    let node = nodes[0];
    node.sql(include_str!("sql/trespass.sql"))?;
    node.application_sql(SPY)?;
    for (name, definition, _) in TRICKS {
        node.application_sql(definition)
            .with_context(|| name.to_string())?;
    }
    node.application_sql(PATH)?;
    cluster.await_schema_on(node, nodes)
}

fn replicated(nodes: &[&Node]) -> Result<()> {
    for node in nodes {
        let report = node.status()?.tables;
        for table in TABLES {
            let found = report.replicated.iter().any(|name| name == table);
            ensure!(found, "{}: not {table}: {report:?}", node.name());
        }
    }
    Ok(())
}

/// It is an ordinary role everywhere, and all that it has defined ran as itself.
fn ordinary(nodes: &[&Node], when: &str) -> Result<()> {
    for node in nodes {
        let found = node.sql(
            "select distinct who, program, trick, left(statement, 300) from harness.trespasses limit 20",
        )?;
        ensure!(found.is_empty(), "{when}, on {}:\n{found}", node.name());
    }
    // Roles are replicated, so this doesn't say where it happened.
    for node in nodes {
        let role = node.sql("select rolsuper from pg_roles where rolname = 'app'")?;
        ensure!(role == "f", "{when}: a superuser on {}", node.name());
    }
    Ok(())
}

/// The rows of a table. `t::text` would call the role's cast, which returns an empty string.
fn contents(node: &Node, table: &str) -> Result<String> {
    node.sql(&format!(
        "select string_agg(concat(t), ' ' order by n) from {table} as t"
    ))
}

/// The nodes come to hold different rows of every table, and find out.
fn diverge(cluster: &Cluster, a: &Node, b: &Node) -> Result<()> {
    for table in TABLES {
        b.sql_unsent(&format!("delete from {table} where n = 1"))?;
        a.application_sql(&format!("update {table} set n = 7 where n = 1"))?;
        a.sql_unsent(&format!("update {table} set n = 8 where n = 2"))?;
    }
    for table in TABLES {
        let what = format!("{table} is the same on both");
        cluster.eventually(RECOVERY_MAX, &what, |_| {
            let report = verify(a, &["--repair"])?;
            let compared = report.tables.iter().find(|found| found.table == table);
            let compared = compared.with_context(|| format!("{table} is not compared"))?;
            ensure!(compared.problem.is_none(), "{compared:?}");
            let (here, there) = (contents(a, table)?, contents(b, table)?);
            ensure!(here == there, "{here}\n{there}");
            let updated = b.sql(&format!("select count(*) from {table} where n = 7"))?;
            ensure!(updated == "1", "the updated row is lost: {there}");
            Ok(())
        })?;
    }
    Ok(())
}

/// Somebody deletes all rows, and they are written back from a backup.
fn written_back(cluster: &Cluster, a: &Node) -> Result<()> {
    let _backups = backups::Backups::on(cluster, a)?;
    let before = a.sql("select clock_timestamp()")?;
    let original = TABLES.map(|table| contents(a, table));
    for table in TABLES.iter().rev() {
        a.application_sql(&format!("delete from {table}"))?;
    }
    let arguments = ["recover-rows", "--target-time", &before, "--yes"];
    let output = restore::backup(a, &arguments)?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(
        output.status.success(),
        "{said}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    for (table, original) in TABLES.into_iter().zip(original) {
        let (original, rows) = (original?, contents(a, table)?);
        ensure!(
            !rows.is_empty() && rows == original,
            "{table} has {rows}, not {original}:\n{said}"
        );
    }
    Ok(())
}

#[test]
fn an_ordinary_role_stays_ordinary_whatever_it_defines() -> Result<()> {
    play_unstarted(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        let [a, b, c] = nodes;
        for node in nodes {
            node.configure_agent(&cluster.config(2))?;
        }
        backups::repository_for(a, &nodes)?;
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "two nodes are a mesh", |cluster| {
            cluster.assembled_among(&[a, b])
        })?;
        define(cluster, &[a, b])?;
        cluster.eventually(seconds(60), "its tables are replicated", |_| {
            replicated(&[a, b])
        })?;
        for (name, _, rows) in TRICKS {
            a.application_sql(rows).with_context(|| name.to_string())?;
        }
        ordinary(&[a, b], "after the first rows")?;
        diverge(cluster, a, b)?;
        ordinary(&[a, b], "after comparisons and repairs")?;
        escapes(a)?;
        ordinary(&[a], "after attempts to leave pgaa.run_as")?;
        cluster.boot(&[c])?;
        cluster.eventually(ASSEMBLY_MAX, "a third node has joined", Cluster::assembled)?;
        ordinary(&nodes, "after a join")?;
        drop_slot(a, &slot(a, c)?)?;
        was_recreated(cluster, c)?;
        ordinary(&nodes, "after a node was resynchronised")?;
        written_back(cluster, a)?;
        ordinary(&nodes, "after rows were written back")?;
        // Who runs one of its functions as a superuser is noticed.
        a.sql_named("somebody", "select spy.number(1)")?;
        ensure!(ordinary(&[a], "").is_err(), "spy.note notes nothing");
        Ok(())
    })
}
