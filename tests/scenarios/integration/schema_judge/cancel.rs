//! Cancels statements at random points, and then does what PostgreSQL's manual advises.

use super::outcome;
use anyhow::{Result, ensure};
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;
use rand::RngExt;
use rand::rngs::StdRng;

const CANCELLED: &str = "57014";

/// The session has ended while a commit waited for its copies: after a cancellation, or in a deadlock with maintenance.
pub const UNCONFIRMED: &str = "08007";

/// Each makes a concurrent statement wait at another of its steps.
const OBSTACLES: [&str; 2] = [
    "begin isolation level repeatable read; select",
    "begin; do $$ declare t regclass; begin
         for t in select oid from pg_class where relkind in ('r', 'p') and relnamespace::regnamespace::text ~ '^judged_' loop
             begin execute format('lock table only %s in row exclusive mode nowait', t); exception when others then null; end;
         end loop; end $$",
];

/// The result is that of one uninterrupted run.
pub fn run_interrupted(
    node: &Node,
    statement: &str,
    random: &mut StdRng,
) -> Result<(String, String)> {
    let (kind, short_ms, remedy) = (
        random.random_range(0..4),
        random.random_range(1..80),
        random.random_range(0..3),
    );
    let first = match (statement.contains("concurrently"), kind) {
        (_, 0) => outcome(node, statement, short_ms)?,
        (false, _) => return run_whole(node, statement),
        (true, _) => {
            let obstacle = Session::open(node)?;
            obstacle.query(OBSTACLES[kind % 2])?;
            outcome(node, statement, 1000)?
        }
    };
    complete(node, statement, first, remedy)
}

fn run_whole(node: &Node, statement: &str) -> Result<(String, String)> {
    complete(node, statement, outcome(node, statement, 0)?, 0)
}

fn complete(
    node: &Node,
    statement: &str,
    first: (String, String),
    remedy: usize,
) -> Result<(String, String)> {
    if first.0 == UNCONFIRMED {
        let done = ("00000".to_owned(), first.1);
        if !statement.contains("concurrently") {
            return Ok(done);
        }
        // If that was its last commit, the index or partition is gone already.
        let repeated = complete(
            node,
            statement,
            (CANCELLED.to_owned(), String::new()),
            remedy,
        )?;
        return Ok(if ["42704", "42P01"].contains(&repeated.0.as_str()) {
            done
        } else {
            repeated
        });
    }
    // As on one server, maintenance can deadlock with a statement.
    if ![CANCELLED, "40P01"].contains(&first.0.as_str()) {
        return Ok(first);
    }
    eprintln!("    interrupted, remedy {remedy}");
    let index = statement
        .split_once(" concurrently ")
        .filter(|_| statement.starts_with("create"))
        .and_then(|(_, rest)| rest.split(' ').next());
    let left = index.map(|name| {
        node.application_sql(&format!(
            "select oid::regclass from pg_class where relname = '{name}'"
        ))
    });
    if let Some(index) = left.transpose()?.filter(|it| !it.is_empty()) {
        let verb = ["drop index", "reindex index", "reindex index concurrently"][remedy];
        let result = run_whole(node, &format!("{verb} {index}"))?;
        ensure!(result.0 == "00000", "{verb} {index}: {result:?}");
        if remedy > 0 {
            return Ok(result);
        }
    } else if let Some(detach) = statement.strip_suffix("concurrently")
        && node.application_sql("select count(*) from pg_inherits where inhdetachpending")? != "0"
    {
        return run_whole(node, &format!("{detach} finalize"));
    }
    run_whole(node, statement)
}
