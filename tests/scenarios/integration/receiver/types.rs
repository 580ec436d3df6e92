//! Rows whose types differ between their author and a receiver.

use super::play_with;
use crate::late_stream;
use anyhow::Result;
use pgaa_harness::answers::await_answer;

#[test]
fn a_hash_of_oids_is_refused_as_a_partition_key() -> Result<()> {
    let schema = "create type kind as enum ('a'); create domain sort as kind; create type pair as (n int, kind kind)";
    play_with(schema, |cluster, all @ [a, _]| {
        for (column, key) in [
            ("kind", "k"),
            ("sort", "k"),
            ("kind[]", "k"),
            ("pair", "k"),
            ("regclass", "k"),
            ("kind[]", "(k[1])"),
        ] {
            a.refuses(
                &format!("create table event (k {column}) partition by hash ({key})"),
                "PARTITION BY LIST",
            )?;
        }
        a.application_sql(
            "create table event (id int, k kind) partition by list (k);
             create table event_a partition of event for values in ('a') partition by hash (id);
             create table event_0 partition of event_a for values with (modulus 1, remainder 0); insert into event values (1, 'a')")?;
        await_answer(cluster, &all, "table event", "1|a")
    })
}

#[test]
fn late_rows_follow_changes_of_nested_types() -> Result<()> {
    let schema = format!(
        "{}; create type mood as enum ('sad'); create type address as (unused int, street text, mood mood);
         create domain home as address; create table person (name text, home home);
         create table keyless (id int, place address, places address[], person person);
         create table keyed (like keyless, primary key (id))", late_stream::SCHEMA);
    crate::writes::play_with(&schema, |cluster, all @ [a, b, _]| {
        let late = late_stream::hold(b, a)?;
        b.application_sql(r#"
            insert into keyless select 1, p, array[p, null], row('n', p)::person from (select row(null, 'a "b", \(c)', 'sad')::address as p) as one;
            insert into keyed table keyless; update keyless set id = 2; update keyed set id = 2"#)?;
        a.application_sql(
            "alter type address add attribute town text; alter type address drop attribute unused;
             alter type mood rename value 'sad' to 'not sad'; alter table person add age int",
        )?;
        drop(late);
        for table in ["keyless", "keyed"] {
            let query = format!(
                "select id, (place).*, places = array[place, null], person = row('n', place, null)::person from {table}"
            );
            await_answer(cluster, &all, &query, r#"2|a "b", \(c)|not sad||t|t"#)?;
        }
        Ok(())
    })
}
