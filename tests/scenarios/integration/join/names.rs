//! A joining node gets the names that PostgreSQL has chosen on its source.

use super::{mesh, ready};
use anyhow::Result;
use pgaa_harness::answers::await_answer;
use pgaa_harness::scenario::play_unstarted;

/// Since PostgreSQL 18 the copy shares the name of the NOT NULL constraint, and it is restored first.
#[test]
fn constraints_keep_their_names_beside_a_copy_of_their_table() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        mesh(cluster, 1)?;
        a.application_sql(
            "create table event (id int primary key); create table archive (like event)",
        )?;
        cluster.boot(&[b])?;
        ready(cluster, b)?;
        let expected = if a.sql("show server_version_num")?.parse::<u32>()? >= 180_000 {
            "{event_id_not_null,event_pkey}"
        } else {
            "{event_pkey}"
        };
        let names = "select array_agg(conname order by conname) from pg_constraint where conrelid = 'public.event'::regclass";
        await_answer(cluster, &all, names, expected)
    })
}
