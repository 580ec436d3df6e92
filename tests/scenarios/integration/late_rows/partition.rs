//! A node is cut off, and writes to tables that the others migrate meanwhile.

use crate::last_write::await_rows;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::scenario::play;

/// `T` stands for a table with the rows (1, 1) and (2, 2) and the columns `id` and `v`. Each case has one with a key, and one without.
struct Case {
    name: &'static str,
    /// What follows the columns in `CREATE TABLE`.
    before: &'static str,
    late: &'static str,
    change: &'static str,
    /// Relations, and their rows afterwards.
    rows: &'static [(&'static str, &'static str)],
    /// The kind of each incident, with the `v` that it keeps.
    incidents: &'static str,
}

const USUAL: Case = Case {
    name: "",
    before: "",
    late: "update T set v = 10 where id = 1; delete from T where id = 2; insert into T values (3, 3)",
    change: "",
    rows: &[("T", "(1,10) (3,3)")],
    incidents: "",
};

const CASES: &[Case] = &[
    Case {
        name: "converted",
        change: "alter table T alter v type bigint using least(T.v, 50) * 100, alter id type text using 'k' || id",
        rows: &[("T", "(k1,1000) (k3,300)")],
        ..USUAL
    },
    Case {
        name: "filled",
        change: "alter table T add w int not null default 7; alter table T alter w drop default;
                 alter table T add x int; alter table T alter x set default 8;
                 alter table T add y int generated always as (v + 1) stored, add z text[] default '{a}'",
        rows: &[("T", "(1,10,7,,11,{a}) (3,3,7,,4,{a})")],
        ..USUAL
    },
    Case {
        name: "crossed",
        change: "alter table T rename v to w; alter table T rename id to v; alter table T rename w to id",
        ..USUAL
    },
    Case {
        name: "swapped",
        before: "; create table T_b (like T including all); insert into T_b values (1, 1), (2, 2)",
        change: "alter table T rename to T_c; alter table T_b rename to T; alter table T_c rename to T_b",
        rows: &[("T", "(1,1) (2,2)"), ("T_b", "(1,10) (3,3)")],
        ..USUAL
    },
    Case {
        name: "rotated",
        late: "truncate T; insert into T values (3, 3)",
        change: "create schema T; alter table T set schema T; create table T (like T.T including all); insert into T values (9, 9)",
        rows: &[("T", "(9,9)"), ("T.T", "(3,3)")],
        ..USUAL
    },
    Case {
        name: "unkeyed",
        change: "alter table T drop constraint if exists T_pkey",
        ..USUAL
    },
    Case {
        name: "split",
        before: "partition by range (id); create table T_rest partition of T default",
        late: "insert into T values (3, 3), (4, 4), (5, 5); update T set v = 0 where id = 4; delete from T where id = 5",
        change: "create table T_new partition of T for values from (3) to (9)",
        rows: &[("T_rest", "(1,1) (2,2)"), ("T_new", "(3,3) (4,0)")],
        ..USUAL
    },
    Case {
        name: "checked",
        late: "insert into T values (3, 3), (4, 60)",
        change: "alter table T alter v type bigint using v * 2; alter table T add constraint small check (v < 50)",
        rows: &[("T", "(1,2) (2,4) (3,6)")],
        incidents: "late_insert:120",
        ..USUAL
    },
    Case {
        name: "dropped",
        late: "insert into T values (3, 3)",
        change: "drop table T; create table T (id int, v int); insert into T values (9, 9)",
        rows: &[("T", "(9,9)")],
        incidents: "late_insert:3",
        ..USUAL
    },
    Case {
        name: "copied",
        late: "insert into T values (3, 3); update T set v = 10 where id = 1",
        change: "alter table T rename to T_old; create table T (like T_old including all, w int default 7);
                 insert into T select * from T_old; drop table T_old",
        rows: &[("T", "(1,10,7) (2,2,7) (3,3,7)")],
        incidents: "late_doubt:10 late_doubt:3",
        ..USUAL
    },
    Case {
        name: "moved",
        late: "insert into T values (3, 3)",
        change: "alter table T add w int; update T set w = v; alter table T drop v",
        rows: &[("T", "(1,1) (2,2) (3,)")],
        incidents: "late_doubt:3",
        ..USUAL
    },
];

fn tables() -> impl Iterator<Item = (String, &'static Case)> {
    CASES
        .iter()
        .flat_map(|case| ["keyed", "keyless"].map(|kind| (format!("{}_{kind}", case.name), case)))
}

fn script(statements: impl Fn(&str, &Case) -> String) -> String {
    let one = |(table, case): (String, _)| {
        format!(
            "begin; {}; commit;",
            statements(&table, case).replace('T', &table)
        )
    };
    tables().map(one).collect()
}

#[test]
fn late_rows_are_carried_over_or_kept_as_incidents() -> Result<()> {
    play(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(&script(|table, case| {
            let key = if table.ends_with("keyed") {
                "primary key"
            } else {
                ""
            };
            format!(
                "create table T (id int {key}, v int) {}; insert into T values (1, 1), (2, 2)",
                case.before
            )
        }))?;
        cluster.net.isolate(b.name())?;
        b.application_sql(&script(|_, case| case.late.to_owned()))?;
        a.application_sql(&script(|_, case| case.change.to_owned()))?;
        cluster.await_schema_on(a, &[c])?;
        cluster.net.heal()?;
        for (table, case) in tables() {
            for (relation, rows) in case.rows {
                await_rows(cluster, &all, &[(&relation.replace('T', &table), rows)])?;
            }
            await_incidents(cluster, &table, case.incidents)?;
        }
        for node in all {
            let events = node.order(&["events"])?;
            ensure!(
                !events.contains("transaction_skipped") && !events.contains("rows_repaired"),
                "{events}"
            );
            cluster.eventually(seconds(30), "status shows the incidents", |_| {
                node.tells("rows_set_aside", "need a decision")
            })?;
        }
        for table in ["checked_keyed", "checked_keyless"] {
            let id = c.sql(&format!(
                "select id from pgaa.open_incidents() where relation = 'public.{table}'"
            ))?;
            ensure!(c.order(&["conflict", "show", &id])?.contains("\"small\""));
            c.order(&["conflict", "restore", &id, "--value", "v=49"])?;
            await_rows(cluster, &all, &[(table, "(1,2) (2,4) (3,6) (4,49)")])?;
        }
        Ok(())
    })
}

#[test]
fn late_rows_of_a_skipped_transaction_are_kept() -> Result<()> {
    play(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table person (id int primary key, mail text unique); insert into person values (1, 'a'), (2, 'b');
             create table gone (id int primary key, v int); create table again (id int, v int); insert into again values (1, 1)",
        )?;
        cluster.net.isolate(b.name())?;
        a.application_sql("update person set mail = 'x' where id = 1")?;
        a.application_sql("drop table gone, again; create table again (id int, v int)")?;
        cluster.await_schema_on(a, &[c])?;
        b.application_sql(
            "begin; insert into gone values (3, 3); update person set mail = 'x' where id = 2;
             insert into again values (4, 4); update again set v = 5 where id = 1; commit",
        )?;
        cluster.net.heal()?;
        await_incidents(cluster, "gone", "late_insert:3")?;
        await_incidents(cluster, "again", "late_insert:4 late_update:5")?;
        ensure!(a.order(&["events"])?.contains("transaction_skipped"));
        let rows = [
            ("person", "(1,a) (2,x)"),
            ("(select count(*) from again)", "(0)"),
        ];
        await_rows(cluster, &all, &rows)
    })
}

fn await_incidents(cluster: &Cluster, table: &str, wanted: &str) -> Result<()> {
    let query = format!(
        "select string_agg(i, ' ' order by i) from pgaa.open_incidents(), concat(kind, ':', lost_row ->> 'v') as i
          where relation = 'public.{table}'"
    );
    let has_them = |_: &Cluster| {
        for node in cluster.nodes() {
            let found = node.sql(&query)?;
            ensure!(found == wanted, "{}: {found:?}", node.name());
        }
        Ok(())
    };
    cluster.eventually(seconds(60), table, has_them).map(drop)
}
