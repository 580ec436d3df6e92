//! What another version of PostgreSQL would refuse is named before a node joins with it. The version here is the same,
//! so the database has what no version restores.

use crate::ASSEMBLY_MAX;
use anyhow::{Result, ensure};
use pgaa_harness::command::output;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

#[test]
fn what_a_new_server_refuses_is_named_before_it_joins() -> Result<()> {
    play(1, |cluster| {
        let [node] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        node.application_sql(
            "create table public.bills (id bigserial primary key, cents int not null)",
        )?;
        let (said, worked) = check(node)?;
        ensure!(worked && said.contains("works on PostgreSQL"), "{said}");
        node.application_sql(
            "create function public.tax(int) returns int immutable language sql as 'select $1 / 5';
             create function public.gross(int) returns int immutable language sql as 'select $1 + public.tax($1)'",
        )?;
        node.sql("create index bills_by_gross on public.bills (public.gross(cents))")?;
        // A dump is restored with an empty search path, where this function finds no other one.
        node.application_sql(
            "create or replace function public.gross(int) returns int immutable language sql as 'select $1 + tax($1)'",
        )?;
        let (said, worked) = check(node)?;
        ensure!(!worked, "{said}");
        for words in ["bills_by_gross", "function tax(integer) does not exist"] {
            ensure!(said.contains(words), "no {words:?} in {said}");
        }
        Ok(())
    })
}

/// What the command says of a node's database, and whether all of it works.
fn check(node: &Node) -> Result<(String, bool)> {
    let database = format!(
        "host={} user=postgres dbname={}",
        node.socket_directory().display(),
        pgaa_harness::node::DATABASE
    );
    let done = output(&mut node.agent_command(&["upgrade", "check", &database]))?;
    let said = [done.stdout, done.stderr].concat();
    Ok((
        String::from_utf8_lossy(&said).into_owned(),
        done.status.success(),
    ))
}
