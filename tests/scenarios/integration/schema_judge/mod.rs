//! Random migrations with data do on every node what they do on a plain server: see `docs/design/judge.md`.

mod cancel;

use crate::home::{HOME_MODE, await_home};
use crate::judge::{is_wrapped, seeds, wrap_around};
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::administrator;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{output, run};
use pgaa_harness::node::{APPLICATION, DATABASE, Node};
use pgaa_harness::scenario::play_unstarted;
use rand::SeedableRng;
use rand::rngs::StdRng;

const STEPS: usize = 60;

/// So many steps in a row run on one node.
const TURN: usize = 10;

/// Each mesh runs so many seeds, and then a node joins.
const SEEDS_PER_MESH: usize = 5;

const PREPARE: &str = "
    create role heir; grant heir to app;
    create function public.shift() returns trigger language plpgsql as 'begin new.id := new.id + 1000000; return new; end'";

const RESET: &str = "
    drop schema if exists judged_1, judged_2 cascade; create schema judged_1; create schema judged_2;
    grant all on schema judged_1, judged_2 to heir;
    create table judged_1.event (id int primary key, a int) partition by range (id);
    create table judged_1.early partition of judged_1.event for values from (0) to (1500);
    create table judged_1.late partition of judged_1.event for values from (1500) to (9000)";

/// A query for all rows of all tables.
const ROWS: &str = "
    select coalesce(string_agg(format('select %L, to_jsonb(t)::text from only %s as t', oid::regclass, oid::regclass),
                               ' union all '), 'select 1, 2') || ' order by 1, 2'
      from pg_class where relkind = 'r' and relnamespace::regnamespace::text ~ '^judged_'";

#[test]
fn random_migrations_do_what_they_do_on_a_plain_server() -> Result<()> {
    let seeds: Vec<u64> = seeds(0..1)?.collect();
    let mut failed = Vec::new();
    let mut rest = &seeds[..];
    while !rest.is_empty() {
        let mut begun = 0;
        let outcome = play_unstarted(5, |cluster| {
            if is_wrapped(rest[0]) {
                wrap_around(cluster)?;
            }
            start(cluster)?;
            for seed in rest.iter().take(SEEDS_PER_MESH) {
                begun += 1;
                let members = &members(cluster)?;
                let (outcome, tasks) =
                    administrator::during(members, *seed, || run_seed(cluster, *members, *seed));
                eprintln!("{}", tasks.join("\n"));
                outcome?;
                ensure_same(cluster, members)?;
                println!("seed {seed}: ok");
            }
            join(cluster)
        });
        match outcome {
            Err(error) if begun == 0 => return Err(error),
            Err(error) => {
                println!("seed {}: FAILED: {error:#}", rest[begun - 1]);
                failed.push(rest[begun - 1]);
            }
            Ok(()) => {}
        }
        rest = &rest[begun..];
    }
    ensure!(failed.is_empty(), "these seeds failed: {failed:?}");
    Ok(())
}

fn has_one_writer() -> bool {
    std::env::var_os("ONE_WRITER").is_some()
}

/// The first one takes writes.
fn members(cluster: &Cluster) -> Result<[&Node; 3]> {
    let [a, b, c, _, _] = cluster.each()?;
    let mut members = [a, b, c];
    if has_one_writer() {
        let home = await_home(cluster, &members)?;
        members.sort_by_key(|it| it.name() != home.name());
    }
    Ok(members)
}

fn start(cluster: &Cluster) -> Result<()> {
    let [a, b, c, joiner, plain] = cluster.each()?;
    for node in [a, b, c, joiner] {
        node.configure_agent(&cluster.config(3))?;
        if has_one_writer() {
            node.amend_agent(&format!("{HOME_MODE}streaming_kb = 64\n"))?;
        }
    }
    plain.amend("postgresql.conf", "listen_addresses = '*'\n")?;
    plain.amend("pg_hba.conf", "host all all 10.77.0.0/24 trust\n")?;
    plain.start_postgres()?;
    cluster.boot(&[a, b, c])?;
    cluster.eventually(ASSEMBLY_MAX, "three nodes are ready", |_| {
        cluster.assembled_among(&[a, b, c])
    })?;
    plain.sql_in("postgres", &format!("create role {APPLICATION} login"))?;
    plain.sql_in(
        "postgres",
        &format!("create database {DATABASE} owner {APPLICATION}"),
    )?;
    plain.sql(PREPARE)?;
    plain.sql(include_str!("generator.sql"))?;
    for node in [c, b, a] {
        if has_one_writer() {
            cluster.eventually(seconds(60), "the home moves", |_| {
                node.order(&["home", "move", node.name()]).map(drop)
            })?;
        }
        administrator::prepare(node)?;
    }
    members(cluster)?[0].sql(PREPARE).map(drop)
}

/// The third node is down in the middle of the seed.
fn run_seed(cluster: &Cluster, [a, b, c]: [&Node; 3], seed: u64) -> Result<()> {
    let [.., plain] = cluster.each::<5>()?;
    plain.application_sql(RESET)?;
    plain.application_sql(&format!("call judge.generate({seed}, {STEPS})"))?;
    let steps = plain.sql("select statement from judge.step order by number")?;
    let steps: Vec<&str> = steps.lines().collect();
    // The generator can't run concurrent statements as they are.
    plain.application_sql(RESET)?;
    a.application_sql(RESET)?;
    let (mut previous, mut random) = (a, StdRng::seed_from_u64(seed));
    let authors = if has_one_writer() {
        [a; 6]
    } else {
        [a, c, b, a, b, c]
    };
    for (turn, (steps, node)) in steps.chunks(TURN).zip(authors).enumerate() {
        if turn == 5 {
            c.start_postgres()?;
        }
        catch_up(cluster, node, previous)?;
        if turn == 2 {
            catch_up(cluster, a, previous)?;
            c.stop_postgres()?;
        }
        for statement in steps {
            let (wanted, _) = outcome(plain, statement, 0)?;
            eprintln!("{} {wanted}: {statement}", node.name());
            let (state, message) = cancel::run_interrupted(node, statement, &mut random)?;
            ensure!(state == wanted, "{statement}: {message}, not {wanted}");
        }
        previous = node;
    }
    Ok(())
}

/// The SQLSTATE of a transaction, with its message.
fn outcome(node: &Node, statement: &str, timeout_ms: u32) -> Result<(String, String)> {
    let mut psql = node.application(node, "psql");
    psql.args([
        "-Xq",
        "-v",
        "VERBOSITY=verbose",
        "-c",
        &format!("set statement_timeout = {timeout_ms}"),
        "-c",
        statement,
    ]);
    let ended = output(&mut psql)?;
    let message = String::from_utf8_lossy(&ended.stderr).into_owned();
    let state = if ended.status.success() {
        Some("00000")
    } else if message.contains("has already committed locally") {
        Some(cancel::UNCONFIRMED)
    } else {
        message
            .split_once("ERROR:  ")
            .and_then(|(_, rest)| rest.get(..5))
    };
    let state = state.with_context(|| message.clone())?.to_owned();
    Ok((state, message))
}

/// What `wait --for=converged` does for an operator who moves a migration to another node.
fn catch_up(cluster: &Cluster, node: &Node, author: &Node) -> Result<()> {
    let position = author.application_sql("select pgaa.current_position()")?;
    let has_all = |_: &Cluster| {
        node.application_sql(&format!("select pgaa.wait_for('{position}', '2 s')"))?;
        ensure!(node.sql("select count(*) from pgaa.schema_index")? == "0");
        Ok(())
    };
    let what = format!("{} has the changes of {}", node.name(), author.name());
    cluster.eventually(seconds(90), &what, has_all).map(drop)
}

fn join(cluster: &Cluster) -> Result<()> {
    let [a, b, c, joiner, _] = cluster.each()?;
    let members = [a, b, c, joiner];
    cluster.boot(&[joiner])?;
    cluster.eventually(seconds(300), "a node has joined", |_| {
        cluster.assembled_among(&members)
    })?;
    ensure_same(cluster, &members)
}

/// Definitions and rows are those of the plain server, and nothing has raised an alarm.
fn ensure_same(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    let [.., plain] = cluster.each::<5>()?;
    let wanted = contents(plain)?;
    for node in nodes {
        cluster.eventually(seconds(60), "dump and rows are the same", |_| {
            let found = contents(node)?;
            let mut pairs = found.iter().zip(&wanted);
            let first = pairs.find(|(found, wanted)| found != wanted);
            ensure!(found == wanted, "{}: {first:?}", node.name());
            Ok(())
        })?;
        let events = node.order(&["events", "-o", "json"])?;
        let is_alarm = |event: &&str| event.contains(r#""severity":"critical""#);
        let alarms: Vec<&str> = events.lines().filter(is_alarm).collect();
        ensure!(alarms.is_empty(), "{}: {alarms:?}", node.name());
        let repaired =
            node.sql("select string_agg(relation || ': ' || rule, '; ') from pgaa.repairs")?;
        ensure!(repaired.is_empty(), "{}: {repaired}", node.name());
    }
    cluster.eventually(seconds(60), "no node reports a problem", |_| {
        for node in nodes {
            let mut findings = node.status()?.findings;
            // Test nodes have no time source.
            findings
                .retain(|it| it.severity > pgaa_core::finding::Health::Ok && it.code != "clock");
            ensure!(findings.is_empty(), "{}: {findings:?}", node.name());
        }
        Ok(())
    })?;
    Ok(())
}

/// The lines of a dump, without the ranges of sequences, and then the rows.
fn contents(node: &Node) -> Result<Vec<String>> {
    let mut dump = node.application(node, "pg_dump");
    let dump = run(dump.args(["--schema-only", "--schema=judged_*"]))?;
    let counts = |line: &&str| {
        let words = ["--", "\\", "START WITH", "MINVALUE", "MAXVALUE"];
        let line = line.trim_start().trim_start_matches("NO ");
        !words.iter().any(|word| line.starts_with(word))
    };
    let rows = node.sql(&node.sql(ROWS)?)?;
    let lines = dump.lines().filter(counts).chain(rows.lines());
    Ok(lines.map(str::to_owned).collect())
}
