//! A script that was written for the first release, run against a current mesh.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

fn prints(node: &Node, line: &str, expected: &str) -> Result<()> {
    let output = node.ask(&line.split(' ').collect::<Vec<_>>())?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        text.contains(expected),
        "{line}: no {expected} in {output:?}"
    );
    Ok(())
}

#[test]
fn old_commands_print_old_fields_and_codes() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let nodes = a.ask(&["nodes"])?;
        let notice = b"pgaa-agent: \"nodes\" is now \"node list\"; the old form still works\n";
        ensure!(
            nodes.status.success() && nodes.stderr == notice,
            "{nodes:?}"
        );
        a.application_sql(
            "create table public.t (id bigserial primary key); create unlogged table public.cache (n int)",
        )?;
        cluster.eventually(seconds(30), "all nodes have the tables", |_| {
            a.order(&["verify", "--eager", "t"])?;
            a.tells("not_replicable", "public.cache")
        })?;
        prints(a, "sequences list -o json", r#""in_step":true"#)?;
        b.sql_unsent("insert into public.t values (1)")?;
        prints(a, "verify --eager --repair t -o json", r#""mended":true"#)?;
        c.order(&["leave"])?;
        cluster.eventually(seconds(60), "c has left", |_| {
            prints(a, "events -o json", r#""kind":"buried""#)
        })?;
        Ok(())
    })
}
