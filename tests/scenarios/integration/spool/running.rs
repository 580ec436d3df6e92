//! Large transactions travel while they run.

use super::{COUNT, STORED, await_megabytes, play_with};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::session::Session;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// More than one part of a running transaction.
fn batch(first: u32) -> String {
    format!(
        "insert into item (id, body) select {first} + generate_series(0, 2999), repeat('x', 1800)"
    )
}

#[test]
fn small_transactions_pass_a_large_one_which_is_applied_whole() -> Result<()> {
    play_with(STORED, |cluster, [a, b]| {
        let [kept, aborted] = [Session::open(a)?, Session::open(a)?];
        kept.query(&format!("begin; {}; {}", batch(2), batch(3002)))?;
        aborted.query(&format!("begin; {}; {}", batch(10_000), batch(20_000)))?;
        a.application_sql("insert into item values (1)")?;
        await_megabytes(cluster, b, ".partial", 14..25)?;
        await_answer(cluster, &[b], COUNT, "1|1")?;
        // The next connection sends each at its commit.
        b.kill9_postmaster()?;
        b.start_postgres()?;
        a.application_sql("update item set body = 'small' where id = 1")?;
        aborted.query("rollback")?;
        kept.query("update item set body = body || ', then large' where id = 1; commit")?;
        await_answer(
            cluster,
            &[a, b],
            "select body from item where id = 1",
            "small, then large",
        )?;
        ensure!(b.sql(COUNT)? == "6001|18009001");
        await_megabytes(cluster, b, "", 0..2)
    })
}

#[test]
fn a_new_sender_resumes_and_a_rollback_frees_its_space() -> Result<()> {
    play_with(STORED, |cluster, [a, b]| {
        let job = Session::open(a)?;
        job.query(&format!(
            "begin; {}; savepoint s; {}; {}",
            batch(1),
            batch(10_000),
            batch(20_000)
        ))?;
        let commit_another = || a.application_sql("insert into blocker default values");
        commit_another()?;
        await_megabytes(cluster, b, ".partial", 10..17)?;
        let parts = super::files(b, ".partial")?;
        a.sql("select pg_terminate_backend(pid, 30000) from pg_stat_replication")?;
        commit_another()?;
        ensure!(super::files(b, ".partial")? == parts);
        job.query("rollback to s")?;
        commit_another()?;
        await_megabytes(cluster, b, ".partial", 4..6)?;
        job.query("insert into item values (0); commit")?;
        await_answer(cluster, &[a, b], COUNT, "3001|4501500")
    })
}

#[test]
fn nothing_is_streamed_or_spilled_for_a_loop_unless_commits_wait_and_the_setting_allows_it()
-> Result<()> {
    for settings in [String::new(), format!("{STORED}streaming_kb = 0\n")] {
        play_with(
            &format!("{settings}[parameters]\nlogical_decoding_work_mem = \"4MB\"\n"),
            |cluster, [a, b]| {
                a.application_sql("do $$ begin for i in 1..10000 loop
                begin insert into item values (i, repeat('x', 1000)); exception when unique_violation then null; end; end loop; end $$")?;
                await_answer(cluster, &[b], COUNT, "10000|50005000")?;
                ensure!(a.sql("select stream_count, spill_count from pg_stat_replication_slots where slot_name like 'pgl%'")? == "0|0");
                Ok(())
            },
        )?;
    }
    Ok(())
}

/// The author's own rows are the right ones. The third node gets them relayed in odd seeds.
#[test]
fn savepoints_and_migrations_within_them_have_the_authors_result() -> Result<()> {
    play_with(STORED, |cluster, [a, b, c]| {
        let session = Session::open(a)?;
        for seed in crate::judge::seeds(0..4)? {
            let statements = random_transaction(seed);
            for statement in &statements {
                session.query(statement)?;
                // Flushes the WAL, so that the sender reads it before the next rollback.
                a.application_sql("insert into blocker default values")?;
            }
            if seed % 2 == 1 {
                cluster.net.cut(a.name(), c.name())?;
            }
            session.query("commit")?;
            let digest = "select count(*), sum(hashtext(i::text)), (select count(*) from blocker) from item as i";
            await_answer(cluster, &[b, c], digest, &session.text(digest)?)
                .with_context(|| format!("seed {seed}: {statements:#?}"))?;
            cluster.net.heal()?;
            cluster.await_assembly(crate::RECOVERY_MAX)?;
            session.query("truncate item")?;
        }
        Ok(())
    })
}

fn random_transaction(seed: u64) -> Vec<String> {
    let (mut random, mut savepoints) = (StdRng::seed_from_u64(seed), vec![0]);
    let mut statements = vec![format!("begin; savepoint s0; {}", batch(0))];
    statements.extend((1..14).map(|step| match random.random_range(0..14) {
        0..3 => {
            savepoints.push(step);
            format!("savepoint s{step}; {}", batch(step * 10_000))
        }
        3..6 => {
            savepoints.truncate(random.random_range(1..=savepoints.len()));
            format!("rollback to s{}", savepoints[savepoints.len() - 1])
        }
        6 if savepoints.len() > 1 => format!("release s{}", savepoints.pop().unwrap_or(0)),
        6 | 7 => format!("alter table item add c{seed}_{step} int default {step}; {}", batch(step * 10_000)),
        8 => "truncate item".to_owned(),
        9 => format!("alter table item alter id type {}", ["int4", "int8"][step as usize % 2]),
        10 => format!("insert into item (id, body) select -{step}, string_agg(md5(g::text), '') from generate_series(1, 150000) as g"),
        11 => format!("delete from item where id % 7 = {step} % 7"),
        _ => format!("update item set body = '{step}' || body where id % 3 = 0"),
    }));
    statements
}
