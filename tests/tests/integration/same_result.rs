//! Statements whose result on the other nodes must be the author's, without an error or an alarm.

use crate::verify::verify;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_core::verify::ComparisonResult;
use pgaa_tests::cluster::Cluster;
use pgaa_tests::scenario::play;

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
