//! Other nodes can build the indexes of pgvector that their author could.

use super::{join, play_with};
use crate::keyless::await_ok;
use anyhow::Result;
use pgaa_harness::answers::await_answer;

/// The index's sample grows with the table, and nulls take no time to cluster.
const DOCUMENTS: &str = "create table doc (id int primary key, v vector(500));
    insert into doc select i, case when i < 60 then array(select sin(i * k) from generate_series(1, 500) as k) end
      from generate_series(1, 12000) as i;
    create materialized view copied as table doc";

const IVFFLAT: &str = "using ivfflat (v) with (lists = 20)";
const VALID: &str =
    "select count(*) from pg_index where indisvalid and indexrelid::regclass::text ~ '^near'";

#[test]
fn an_index_that_needs_more_memory_arrives_and_is_copied() -> Result<()> {
    play_with("create table note ()", |cluster, [a, b]| {
        a.order(&["config", "set", "maintenance_work_mem=2MB"])?;
        await_answer(cluster, &[a, b], "show maintenance_work_mem", "2MB")?;
        a.sql("create extension vector schema public")?;
        a.application_sql(DOCUMENTS)?;
        a.refuses(&format!("create index on doc {IVFFLAT}"), "memory required")?;
        let session = pgaa_harness::session::Session::open(a)?;
        session.query("set maintenance_work_mem = '64MB'")?;
        for index in [
            "near on doc",
            "concurrently near_too on doc",
            "near_copy on copied",
        ] {
            session.query(&format!("create index {index} {IVFFLAT}"))?;
        }
        session.query("create index near_graph on doc using hnsw (v vector_l2_ops)")?;
        session.query("delete from doc where id = 1; refresh materialized view copied")?;
        await_answer(cluster, &[b], "select min(id) from copied", "2")?;
        let all = [a, b, join(cluster)?];
        await_answer(cluster, &all, VALID, "4")?;
        await_answer(
            cluster,
            &all,
            "select id from copied order by v <-> (select v from doc where id = 7) limit 1",
            "7",
        )?;
        session.query("truncate doc")?;
        await_answer(cluster, &all, "select count(*) from doc", "0")?;
        await_ok(cluster, &all)
    })
}

/// A parallel build allocates all its memory as one file in `/dev/shm`.
#[test]
fn a_node_with_little_shared_memory_builds_without_workers() -> Result<()> {
    const SMALL: [&str; 2] = ["prlimit", "--fsize=33554432"];
    play_with("create table note ()", |cluster, [a, b]| {
        b.stop_postgres()?;
        b.start_postgres_by(&SMALL)?;
        a.sql("create extension vector schema public")?;
        a.application_sql(
            "create table doc (id int primary key, v vector(2)) with (parallel_workers = 1);
            insert into doc select i, array[i, i] from generate_series(1, 100) as i",
        )?;
        for index in ["near", "concurrently near_too"] {
            a.application_sql(&format!(
                "create index {index} on doc using hnsw (v vector_l2_ops)"
            ))?;
        }
        await_answer(cluster, &[b], VALID, "2")?;
        let all @ [_, _, c] = cluster.each()?;
        cluster.provision(&[c])?;
        c.start_postgres_by(&SMALL)?;
        c.start_agent()?;
        cluster.await_assembly(crate::ASSEMBLY_MAX)?;
        await_answer(cluster, &all, VALID, "2")?;
        await_ok(cluster, &all)
    })
}
