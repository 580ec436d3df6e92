//! What one node writes to a table while another gives its name to something else, or its rows another place.

mod partition;

use crate::last_write::await_rows;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use pgaa_harness::session::Session;
use std::thread;

/// A change of the schema with a transaction that is open on another node meanwhile.
struct Change {
    name: &'static str,
    before: &'static str,
    late: &'static str,
    change: &'static str,
    /// What all nodes answer to this afterwards: as if the transaction had ended before.
    query: &'static str,
    answer: &'static str,
}

const CHANGES: &[Change] = &[
    Change {
        name: "a copy replaces the table",
        before: "create table swapped (id int primary key, v int); insert into swapped select g, g from generate_series(1, 4) g",
        late: "update swapped set v = 10 where id = 1; delete from swapped where id = 4; insert into swapped values (9, 9)",
        change: "create table copy (like swapped including all); insert into copy select * from swapped;
                 drop table swapped; alter table copy rename to swapped",
        query: "select string_agg(id || ':' || v, ' ' order by id) from public.swapped",
        answer: "1:10 2:2 3:3 9:9",
    },
    Change {
        name: "an empty table takes the name",
        before: "create table log (id int primary key, v int); insert into log values (1, 1)",
        late: "update log set v = 10 where id = 1; insert into log values (2, 2)",
        change: "alter table log rename to old_log; create table log (like old_log including all)",
        query: "select (select string_agg(id || ':' || v, ' ' order by id) from public.old_log), (select count(*) from public.log)",
        answer: "1:10 2:2|0",
    },
    Change {
        name: "another table takes the name of a dropped one",
        before: "create table again (id int primary key, v int); insert into again values (1, 1)",
        late: "insert into again values (2, 2)",
        change: "drop table again; create table again (id int primary key, v int); insert into again values (1, 7)",
        query: "select string_agg(id || ':' || v, ' ' order by id) from public.again",
        answer: "1:7",
    },
    Change {
        name: "a view takes the name",
        before: "create table item (id int primary key, v int)",
        late: "insert into item values (2, 2)",
        change: "alter table item rename to item_base; create view item as select * from item_base",
        query: "select string_agg(id || ':' || v, ' ' order by id) from public.item",
        answer: "2:2",
    },
    Change {
        name: "a materialized view takes the name",
        before: "create table total (id int primary key)",
        late: "insert into total values (2)",
        change: "alter table total rename to total_base; create materialized view total as select 1 as id",
        query: "select (select string_agg(id::text, ' ') from public.total), (select id from public.total_base)",
        answer: "1|2",
    },
    Change {
        name: "the table gets a generated column",
        before: "create table line (id int primary key, net int); insert into line values (1, 1)",
        late: "update line set net = 10 where id = 1; insert into line values (2, 2)",
        change: "alter table line add gross int generated always as (net * 2) stored",
        query: "select string_agg(id || ':' || gross, ' ' order by id) from public.line",
        answer: "1:20 2:4",
    },
    Change {
        name: "the table becomes a partition",
        before: "create table fact (id int primary key, v int); insert into fact values (1, 1)",
        late: "update fact set v = 10 where id = 1; insert into fact values (2, 2)",
        change: "alter table fact rename to fact_0; create table fact (like fact_0, primary key (id)) partition by range (id);
                 alter table fact attach partition fact_0 for values from (minvalue) to (1000)",
        query: "select string_agg(id || ':' || v, ' ' order by id) from public.fact",
        answer: "1:10 2:2",
    },
    Change {
        name: "a partitioned copy replaces the table",
        before: "create table visit (id int primary key, v int); insert into visit values (1, 1)",
        late: "insert into visit values (2, 2), (3, 3)",
        change: "create table visit_new (id int primary key, v int) partition by hash (id);
                 create table visit_0 partition of visit_new for values with (modulus 2, remainder 0);
                 create table visit_1 partition of visit_new for values with (modulus 2, remainder 1);
                 insert into visit_new select * from visit; drop table visit; alter table visit_new rename to visit",
        query: "select string_agg(id || ':' || v, ' ' order by id) from public.visit",
        answer: "1:1 2:2 3:3",
    },
    Change {
        name: "a partition is split",
        before: "create table sale (id int, day int, primary key (id, day)) partition by range (day);
                 create table sale_rest partition of sale default; insert into sale values (1, 20)",
        late: "insert into sale values (2, 30)",
        change: "create table sale_1 (like sale including all);
                 with moved as (delete from sale_rest where day < 100 returning *) insert into sale_1 select * from moved;
                 alter table sale attach partition sale_1 for values from (0) to (100)",
        query: "select (select count(*) from public.sale_1), (select count(*) from public.sale_rest)",
        answer: "2|0",
    },
    Change {
        name: "the primary key is created again",
        before: "create table keyed (id int primary key, v int); insert into keyed select g, g from generate_series(1, 4) g",
        late: "delete from keyed where id = 1; update keyed set v = 10 where id = 2",
        change: "alter table keyed drop constraint keyed_pkey; insert into keyed values (5, 5); alter table keyed add primary key (id)",
        query: "select string_agg(id || ':' || v, ' ' order by id) from public.keyed",
        answer: "2:10 3:3 4:4 5:5",
    },
    Change {
        name: "rows are numbered",
        before: "create table numbered (code text primary key); insert into numbered values ('a'), ('b')",
        late: "insert into numbered values ('c'), ('d')",
        change: "alter table numbered add id serial; alter table numbered add unique (id)",
        query: "select count(*), count(distinct id) from public.numbered",
        answer: "4|4",
    },
];

#[test]
fn late_rows_follow_their_tables() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        for change in CHANGES {
            make(cluster, (a, b), change).context(change.name)?;
        }
        for change in CHANGES {
            cluster.eventually(seconds(60), change.name, |_| {
                for node in [a, b, c] {
                    let found = node.sql(change.query)?;
                    ensure!(found == change.answer, "{}: {found}", node.name());
                }
                Ok(())
            })?;
        }
        // pglogical's workers crash the whole server where they do.
        for node in [a, b, c] {
            let steady = node.sql(
                "select backend_start < pg_postmaster_start_time() + interval '5 s' from pg_stat_activity
                  where backend_type = 'checkpointer'",
            )?;
            ensure!(steady == "t", "the server of {} has crashed", node.name());
        }
        Ok(())
    })
}

fn make(cluster: &Cluster, (author, other): (&Node, &Node), change: &Change) -> Result<()> {
    cluster.change_schema(change.before)?;
    let late = format!("begin; {}; select pg_sleep(1.5); commit", change.late);
    thread::scope(|scope| {
        let writing = scope.spawn(|| other.application_sql(&late));
        thread::sleep(seconds(1));
        author.application_sql(&format!("begin; {}; commit", change.change))?;
        writing.join().expect("it does not panic")
    })?;
    cluster.await_schema(author)
}

/// Ways to replace a table that others write to. Applications have them from their tools, or from their administrators.
const REPLACEMENTS: [(&str, &str); 3] = [
    (
        "rebuilt",
        "create table rebuilt_new (id uuid primary key default gen_random_uuid(), v bigint); lock table rebuilt;
         insert into rebuilt_new select * from rebuilt; drop table rebuilt; alter table rebuilt_new rename to rebuilt",
    ),
    (
        "swapped",
        "create table swapped_new (like swapped including all); lock table swapped;
         insert into swapped_new select * from swapped;
         alter table swapped rename to swapped_old; alter table swapped_new rename to swapped",
    ),
    (
        "divided",
        "create table divided_new (id uuid primary key default gen_random_uuid(), v int) partition by hash (id);
         create table divided_0 partition of divided_new for values with (modulus 2, remainder 0);
         create table divided_1 partition of divided_new for values with (modulus 2, remainder 1); lock table divided;
         insert into divided_new select * from divided; drop table divided; alter table divided_new rename to divided",
    ),
];

/// What each node writes to each table.
const ROWS: usize = 400;

#[test]
fn no_row_is_lost_while_a_table_is_replaced() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        for (table, change) in REPLACEMENTS {
            cluster.change_schema(&format!(
                "create table {table} (id uuid primary key default gen_random_uuid(), v int)"
            ))?;
            let write = format!(
                "do $$ begin for i in 1..{ROWS} loop
                     insert into {table} (v) values (i); commit; perform pg_sleep(0.003);
                 end loop; end $$"
            );
            thread::scope(|scope| {
                let writing = [a, c].map(|node| scope.spawn(|| node.application_sql(&write)));
                thread::sleep(seconds(1));
                b.application_sql(&format!("begin; {change}; commit"))?;
                for writer in writing {
                    writer.join().expect("it does not panic")?;
                }
                anyhow::Ok(())
            })?;
        }
        for (table, _) in REPLACEMENTS {
            cluster.eventually(seconds(60), table, |_| {
                for node in [a, b, c] {
                    let found = node.sql(&format!("select count(*) from public.{table}"))?;
                    ensure!(found == (2 * ROWS).to_string(), "{}: {found}", node.name());
                }
                Ok(())
            })?;
        }
        Ok(())
    })
}

/// Late rows can arrive for as long as a member is down.
#[test]
fn the_catalog_has_nothing_against_late_rows() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table whole (id int); create table total (id int)")?;
        c.stop_postgres()?;
        a.application_sql(
            "drop table whole, total;
             create table plain (id int primary key, twice int generated always as (id * 2) stored);
             create table whole (like plain including all) partition by range (id);
             create table part partition of whole default;
             create table copy (like whole including all);
             create materialized view total as select 1; drop materialized view total",
        )?;
        cluster.await_schema_on(a, &[b])?;
        for node in [a, b] {
            let found = node.application_sql(
                "select string_agg(distinct generation_expression, ' '),
                        (select count(*) from pg_class where relname in ('whole', 'copy') and relhasindex)
                   from information_schema.columns where column_name = 'twice'",
            )?;
            ensure!(found == "(id * 2)|2", "{}: {found}", node.name());
        }
        Ok(())
    })
}

/// The row would be converted twice otherwise.
#[test]
fn a_row_is_late_only_if_its_node_lacked_the_change() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table item (id int primary key, v int); create table busy (id int)",
        )?;
        // Over a thousand changes with higher numbers commit before the conversion, and b has them all.
        let converting = Session::open(a)?;
        converting.query("begin; alter table item alter v type bigint using v * 100")?;
        let position = a.application_sql(
            "do $$ begin for i in 1..1100 loop comment on table busy is 'x'; end loop; end $$;
             commit; select pgaa.current_position()",
        )?;
        b.application_sql(&format!("select pgaa.wait_for('{position}', '60 s')"))?;
        b.application_sql("insert into item values (1, 1)")?;
        converting.query("commit")?;
        cluster.await_schema(a)?;
        b.application_sql("insert into item values (2, 2)")?;
        await_rows(cluster, &all, &[("item", "(1,100) (2,2)")])?;
        for node in all {
            ensure!(node.sql("select count(*) from pgaa.repairs")? == "0");
        }
        Ok(())
    })
}
