//! Statements whose result on the other nodes must be the author's, without an error or an alarm.

use crate::verify::verify;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::finding::Health;
use pgaa_core::verify::ComparisonResult;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::run;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

fn await_everywhere(cluster: &Cluster, query: &str, wanted: &str) -> Result<()> {
    let has = |_: &Cluster| {
        for node in cluster.nodes() {
            let found = node.application_sql(query)?;
            ensure!(found == wanted, "{}: {found}", node.name());
        }
        Ok(())
    };
    cluster.eventually(RECOVERY_MAX, query, has).map(drop)
}

/// No worker has failed, and the row check has had nothing to do.
fn ensure_undisturbed(cluster: &Cluster) -> Result<()> {
    for node in cluster.nodes() {
        let found = node.sql(
            "select concat((select string_agg(error_message, '; ') from pgaa.conflict_history where remote_commit_time is not null),
                           (select string_agg(relation, ' ') from pgaa.repairs))",
        )?;
        ensure!(found.is_empty(), "{}: {found}", node.name());
    }
    Ok(())
}

const FAMILIES: &str = r#"
    create table log (id int primary key); create table log_child (primary key (id)) inherits (log);
    create table post (id int primary key); create table "odd ""\, tag" (post int references post);
    create table visit (post int references post) partition by list (post); create table visit_rest partition of visit default;
    create unlogged table cache (post int references post);
    create table trail (note text); create table quiet (id int primary key);
    create function leave_trail() returns trigger language plpgsql as $$
        begin insert into public.trail values (tg_when); return null; end $$;
    create trigger leave after truncate on trail execute function leave_trail();
    create trigger enter before truncate on trail execute function leave_trail();
    insert into log values (0); insert into log_child values (1), (2); insert into post values (1);
    insert into "odd ""\, tag" values (1), (1); insert into visit values (1); insert into trail values ('old');
    insert into quiet values (1)"#;

const COUNTS: &str = r#"
    select (select count(*) from only log), (select count(*) from log_child), (select string_agg(id::text, ' ') from post),
           (select count(*) from "odd ""\, tag"), (select count(*) from visit), (select string_agg(note, ' ') from trail),
           (select count(*) from quiet)"#;

#[test]
fn truncate_empties_the_same_tables_in_every_form_and_through_a_relay() -> Result<()> {
    play(3, |cluster| {
        let [a, _, _] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(FAMILIES)?;
        await_everywhere(cluster, COUNTS, "1|2|1|2|1|old|1")?;
        cluster.net.cut("a", "c")?;
        a.application_sql(
            "begin; truncate only log; truncate post cascade; insert into post values (2); truncate trail;
             savepoint undone; truncate log_child; rollback to undone; commit",
        )?;
        a.sql("set session_replication_role = replica; truncate public.quiet")?;
        await_everywhere(cluster, COUNTS, "0|2|2|0|0|AFTER|0")?;
        ensure_undisturbed(cluster)
    })
}

#[test]
fn views_owners_and_inherited_rows_are_as_on_their_author() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        // As pg_dump writes them.
        cluster.change_schema(
            "create table sale (id int primary key); insert into sale values (1), (2);
             create materialized view total as select count(*) as n from sale with no data;
             create view large as select * from total where n > 1;
             create materialized view peak as select * from large with no data;
             create materialized view record as select max(n) from peak with no data",
        )?;
        let filled = "select string_agg(matviewname, ' ' order by matviewname) from pg_matviews where ispopulated";
        await_everywhere(cluster, filled, "")?;
        b.application_sql(
            "refresh materialized view total; create materialized view copy as select * from large",
        )?;
        await_everywhere(cluster, "select n from copy", "2")?;
        await_everywhere(cluster, filled, "copy total")?;

        a.sql(
            "create role leaver; create role bin; grant create on schema public to leaver; set role leaver;
             create view public.answer as select 42; create function public.answer() returns int return 42",
        )?;
        let left = "select num_nonnulls(to_regclass('answer'), to_regproc('answer'))";
        await_everywhere(cluster, left, "2")?;
        a.sql("reassign owned by leaver to bin; drop owned by bin")?;
        await_everywhere(cluster, left, "0")?;

        cluster.change_schema(
            "create table counted (id int primary key);
             create function count_rows() returns void language sql as 'analyze public.sale';
             create function counting(int) returns int immutable language sql as 'select $1 from public.count_rows()';
             create index on counted (counting(id))",
        )?;
        a.application_sql("insert into counted values (1)")?;
        await_everywhere(cluster, "table counted", "1")?;

        // A statement that has to wait for a small index doesn't end the worker.
        let worker = "select pid from pg_stat_activity where backend_type ~ '^pglogical apply'";
        let before = b.sql(worker)?;
        ensure!(!before.is_empty(), "no worker runs");
        a.application_sql("create index concurrently on counted (id)")?;
        cluster.change_schema("drop table counted")?;
        ensure!(b.sql(worker)? == before, "the worker has restarted");

        // A table is queued by its name, which a view may have got since.
        b.sql("select pgaa.mark_unverified('public.large'::regclass, 'queued')")?;
        cluster.eventually(seconds(30), "the view is not compared", |_| {
            ensure!(b.sql("select count(*) from pgaa.unverified_table")? == "0");
            Ok(())
        })?;

        // A foreign key doesn't bind the rows of a child table.
        cluster.change_schema(
            "create table line (id int primary key, sale int references sale);
             create table old_line (primary key (id)) inherits (line); insert into old_line values (1, 42)",
        )?;
        let report = verify(a, &[])?;
        ensure!(report.finding() == ComparisonResult::Equal, "{report:?}");
        a.order(&["verify"])?;
        ensure_undisturbed(cluster)
    })
}

#[test]
fn expressions_have_their_authors_values() -> Result<()> {
    play(3, |cluster| {
        let [a, _, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        c.stop_postgres()?;
        for statement in [
            "create table item (id int primary key, mail text); insert into item values (1, 'A');
             create table event (at timestamptz) partition by range (at); create table lot (id int) partition by list (id)",
            "alter table item add made timestamptz default 'now' check (made <= 'now')",
            "create view recent as select * from item where made >= 'now'",
            "create index concurrently old on item (id) where made < 'now'",
            "create table past partition of event for values from (minvalue) to (clock_timestamp()) with (fillfactor = 90)",
            "create table drawn (id int); alter table lot attach partition drawn for values in (pg_backend_pid(), (random() * -1e6))",
            // PostgreSQL inlines the function, and so finds that it is immutable.
            "create function canonical(text) returns text language sql as 'select lower($1)';
             create index on item (canonical(mail)); alter table item add lower text generated always as (canonical(mail)) stored",
            "create index concurrently on item (canonical(lower))",
            "create domain address as text; create domain work_address as address;
             create table person (id int primary key, mail address, others work_address[], name text);
             insert into person values (1, 'unknown', '{none}', 'old');
             alter domain address add check (value ~ '@') not valid; update person set name = 'new'",
        ] {
            a.application_sql(statement)?;
        }
        c.start_postgres()?;
        let query = "select item::text, (select name from person), pg_get_viewdef('recent'),
                            (select string_agg(pg_get_expr(relpartbound, oid), ' ' order by relname) from pg_class),
                            (select string_agg(indexdef, ' ' order by indexname) from pg_indexes where tablename = 'item'),
                            (select pg_get_constraintdef(oid) from pg_constraint where conname = 'item_made_check') from item";
        let wanted = a.application_sql(query)?;
        ensure!(wanted.contains(",a)|new|"), "{wanted}");
        await_everywhere(cluster, query, &wanted)?;
        c.refuses("insert into person values (2, 'unknown')", "address_check")
    })
}

#[test]
fn later_statements_wait_for_a_concurrent_index_without_an_alarm() -> Result<()> {
    play(3, |cluster| {
        let [a, _, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create type state as enum ('open', 'done'); create table job (id int primary key, state state, note int)",
        )?;
        c.stop_postgres()?;
        for statement in [
            "create index concurrently job_open on job (id) where state = 'open'",
            "alter type state rename value 'open' to 'new'",
            "create index concurrently job_note on job (note)",
            "alter table job drop note",
            "alter table job add note text",
        ] {
            a.application_sql(statement)?;
        }
        c.start_postgres()?;
        cluster.await_schema_within(RECOVERY_MAX * 2, a)?;
        let indexes = "select string_agg(indexname, ' ' order by indexname) from pg_indexes where tablename = 'job'";
        await_everywhere(cluster, indexes, "job_open job_pkey")?;
        for node in cluster.nodes() {
            let events = node.order(&["events"])?;
            ensure!(!events.contains("apply_stuck"), "{events}");
        }
        Ok(())
    })
}

#[test]
fn a_migration_may_change_a_table_that_is_newer_than_its_snapshot() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let migration = "begin isolation level repeatable read; set statement_timeout = '60 s'; select 1;
            do $$ begin loop
                begin lock item in access share mode; exit; exception when undefined_table then perform pg_sleep(0.1); end;
            end loop; end $$";
        let mut psql = b.application(b, "psql");
        psql.args(["-Xq", "-v", "ON_ERROR_STOP=1", "-c", migration]);
        psql.args([
            "-c",
            "alter table item add made float default random(); commit",
        ]);
        std::thread::scope(|scope| {
            let migrating = scope.spawn(|| run(&mut psql));
            cluster.eventually(RECOVERY_MAX, "it has its snapshot", |_| {
                let sleeping = "select count(*) from pg_stat_activity where usename = 'app' and wait_event = 'PgSleep'";
                ensure!(b.sql(sleeping)? == "1");
                Ok(())
            })?;
            a.application_sql(
                "create table item (id int primary key); insert into item values (1), (2)",
            )?;
            migrating.join().expect("it does not panic")
        })?;
        let rows = "select count(made), sum(made) from item";
        let wanted = b.application_sql(rows)?;
        ensure!(wanted.starts_with("2|"), "{wanted}");
        await_everywhere(cluster, rows, &wanted)?;
        let sets =
            b.sql("select string_agg(set_name, ' ') from pglogical.tables where relname = 'item'")?;
        ensure!(sets == "default", "{sets}");
        ensure_undisturbed(cluster)
    })
}

/// Those that begin with `a` fire before ours, those with `z` after them.
const EVENT_TRIGGERS: &str = "
    create table public.audit (event text, tag text);
    create function public.audit() returns event_trigger language plpgsql security definer as
        'begin insert into public.audit values (tg_event, tg_tag); end';
    create function public.protect() returns event_trigger language plpgsql as $$ declare made record; begin
        for made in select * from pg_event_trigger_ddl_commands() where command_tag = 'CREATE TABLE' loop
            execute format('alter table %s enable row level security', made.object_identity);
            execute format('insert into %s (id) values (0)', made.object_identity);
        end loop; end $$;
    create function public.make_way() returns event_trigger language plpgsql as
        'begin drop view if exists public.shown; end';
    create function public.mourn() returns event_trigger language plpgsql as $$ begin
        if to_regclass('public.secret') is not null then
            execute format('comment on table public.secret is %L', concat(obj_description('public.secret'::regclass), tg_tag, ';'));
        end if; end $$;
    create event trigger a_protect on ddl_command_end when tag in ('CREATE TABLE') execute function public.protect();
    create event trigger z_make_way on ddl_command_start when tag in ('ALTER TABLE') execute function public.make_way();
    create event trigger a_mourn on sql_drop execute function public.mourn();
    create event trigger unnamed on ddl_command_end when tag in ('CREATE VIEW') execute function public.audit();
    alter event trigger unnamed rename to z_audit; alter event trigger z_audit enable always;
    create event trigger gone on ddl_command_start execute function public.audit(); drop event trigger gone";

#[test]
fn event_triggers_replicate_and_what_they_do_happens_once() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql(&format!(
            "{EVENT_TRIGGERS}; grant select on public.audit to app"
        ))?;
        cluster.await_schema(a)?;
        b.application_sql(
            "create table secret (id int primary key, size int, old int); create view shown as select size from secret;
             alter table secret alter size type bigint; alter table secret drop old",
        )?;
        let query = "select relrowsecurity, obj_description(oid), to_regclass('shown'), (select count(*) from secret),
                            (select string_agg(tag, ' ') from audit),
                            (select string_agg(evtname || evtenabled::text, ' ' order by evtname) from pg_event_trigger
                              where evtname !~ '^pgaa_')
                       from pg_class where relname = 'secret'";
        let wanted =
            "t|DROP VIEW;ALTER TABLE;||1|CREATE VIEW|a_mournO a_protectO z_auditA z_make_wayO";
        await_everywhere(cluster, query, wanted)?;
        ensure_undisturbed(cluster)
    })
}

#[test]
fn a_lasting_difference_of_definitions_shows_on_all_nodes_until_it_is_corrected() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table item (id int primary key, name text); create index by_name on item (name)")?;
        b.sql_here("drop index public.by_name")?;
        cluster.change_schema("alter table item add size int")?;
        let problems = |node: &Node| -> Result<Vec<String>> {
            let findings = node.status()?.findings.into_iter();
            let findings = findings.filter(|it| it.severity > Health::Ok && it.code != "clock");
            Ok(findings.map(|it| it.text).collect())
        };
        cluster.eventually(seconds(90), "both nodes name the index", |_| {
            for node in [a, b] {
                let found = problems(node)?.concat();
                ensure!(
                    found.contains("index public.by_name") && found.contains("missing on b"),
                    "{found}"
                );
            }
            Ok(())
        })?;
        b.sql_here("create index by_name on public.item (name)")?;
        let is_over = |_: &Cluster| {
            let found = [problems(a)?, problems(b)?].concat();
            ensure!(found.is_empty(), "{found:?}");
            Ok(())
        };
        cluster
            .eventually(seconds(90), "the finding ends", is_over)
            .map(drop)
    })
}

#[test]
fn tablespaces_role_clauses_and_reassigned_types_stop_no_stream() -> Result<()> {
    play(2, |cluster| {
        let [a, _] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql("create role former; grant former to app; grant create on schema public to former")?;
        a.sql("alter system set allow_in_place_tablespaces = on")?;
        a.sql("select pg_reload_conf()")?;
        cluster.eventually(seconds(10), "there is a tablespace", |_| {
            a.sql("create tablespace fast owner app location ''")
                .map(drop)
        })?;
        for statement in [
            "create table item (id int primary key using index tablespace fast) tablespace fast",
            "create index on item (id) tablespace fast; alter table all in tablespace fast set tablespace pg_default",
            "alter table item set tablespace fast; insert into item values (1)",
            "create function who() returns text language sql set role = former return current_user",
            "set role former; create type span as range (subtype = int)",
            "reassign owned by former to app",
            "drop owned by former",
        ] {
            a.application_sql(statement)?;
        }
        a.sql("select set_config(name, 'off', false) from pg_settings where name = 'event_triggers'; alter table public.item rename id to key")?;
        a.refuses(
            "create table rules as select ev_action from pg_rewrite",
            "internal type",
        )?;
        cluster.await_schema(a)?;
        await_everywhere(
            cluster,
            "select key, who(), span_multirange(span(1, 2)) from item",
            "1|former|{[1,2)}",
        )?;
        ensure_undisturbed(cluster)
    })
}

/// Both sessions on `b` wait for the index, whose build would wait for their snapshots.
#[test]
fn a_migration_continues_on_a_node_that_has_yet_to_build_an_index() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table job (id int primary key, note int)")?;
        a.application_sql("create index concurrently first on job (note)")?;
        a.application_sql("alter table job rename note to remark")?;
        let position = a.application_sql("select pgaa.current_position()")?;
        b.application_sql(&format!("select pgaa.wait_for('{position}', '25 s')"))?;
        a.application_sql("create index concurrently second on job (remark)")?;
        b.application_sql("alter table job rename remark to comment")?;
        await_everywhere(
            cluster,
            "select count(*) from pg_indexes where indexdef ~ '[(]comment'",
            "2",
        )?;
        ensure_undisturbed(cluster)
    })
}
