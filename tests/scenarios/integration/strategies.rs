//! `cluster.conflict_resolution` on a mesh: whatever it says, all nodes end with the same row, and ordinary updates of
//! each other's rows are no conflicts.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::server_file;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use std::fs;

/// A mesh of three with a table and this strategy, in which each node has updated a row of another.
fn with(strategy: &str, scenario: impl FnOnce(&Cluster, [&Node; 3]) -> Result<()>) -> Result<()> {
    play_unstarted(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        for node in nodes {
            let file = node.config_file();
            let line = format!("[cluster]\nconflict_resolution = {strategy:?}\n");
            let text = fs::read_to_string(&file)?.replacen("[cluster]\n", &line, 1);
            server_file(&file, &text, 0o644)?;
        }
        cluster.boot(&nodes)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table public.orders (id int primary key, state text, note text)",
        )?;
        nodes[0].application_sql("insert into orders select i, 'new', repeat(md5(i::text), 200) from generate_series(1, 9) as i")?;
        for (place, node) in nodes.iter().enumerate().cycle().take(6) {
            all_have(cluster, 9, "count(*)")?;
            node.application_sql(&format!("update orders set state = 'seen by {place}'"))?;
            all_have(
                cluster,
                9,
                &format!("count(*) filter (where state = 'seen by {place}')"),
            )?;
        }
        scenario(cluster, nodes)
    })
}

fn all_have(cluster: &Cluster, wanted: impl ToString, expression: &str) -> Result<()> {
    let wanted = wanted.to_string();
    cluster.eventually(seconds(30), &format!("all have {wanted}"), |_| {
        for node in cluster.nodes() {
            let found = node.sql(&format!("select {expression} from public.orders"))?;
            ensure!(found == wanted, "{}: {found}", node.name());
        }
        Ok(())
    })?;
    Ok(())
}

/// Two nodes that don't hear of each other change the same row: first `early`, then `late`.
fn collide(cluster: &Cluster, [early, late]: [&Node; 2], id: u32) -> Result<()> {
    cluster.net.isolate(early.name())?;
    for (node, state, note) in [(early, "early", "a, \"b\" \\ "), (late, "late", "")] {
        node.application_sql(&format!(
            "update orders set state = '{state}', note = repeat('{note}', 1000) where id = {id}"
        ))?;
    }
    cluster.net.heal()
}

const STATES: &str =
    "string_agg(state || length(note), ',' order by id) filter (where state ~ 'early|late')";

#[test]
fn under_error_a_person_decides() -> Result<()> {
    with("error", |cluster, [a, b, c]| {
        collide(cluster, [a, b], 1)?;
        cluster.eventually(seconds(60), "b shows both rows", |_| {
            b.tells("conflict_undecided", "public.orders (1): state='late'")?;
            b.tells("conflict_undecided", "here, state='early', note='a, ")
        })?;
        let count = |node: &Node| node.sql("select count(*) from public.orders");
        cluster.eventually(seconds(20), "b applies nothing more of a", |_| {
            let disabled =
                b.sql("select count(*) from pglogical.subscription where not sub_enabled")?;
            ensure!(disabled == "1", "{disabled} are disabled");
            Ok(())
        })?;
        a.application_sql("insert into orders values (10, 'of a')")?;
        cluster.eventually(seconds(20), "c has the row of a", |_| {
            ensure!(count(c)? == "10");
            Ok(())
        })?;
        c.application_sql("insert into orders values (11, 'of c')")?;
        cluster.eventually(seconds(20), "the others go on, and b waits", |_| {
            ensure!(count(a)? == "11" && count(c)? == "11");
            b.tells("edge_waiting", "a conflict waits for a decision")
        })?;
        ensure!(count(b)? == "9", "b has applied what follows a's changes");
        ensure!(
            !b.ask(&["conflict", "decide", "77", "keep-local"])?
                .status
                .success()
        );
        b.order(&["conflict", "decide", "1", "apply-remote"])?;
        all_have(cluster, "early9000", STATES)?;
        all_have(cluster, 11, "count(*)")?;

        collide(cluster, [b, c], 2)?;
        cluster.eventually(seconds(60), "c shows both rows", |_| {
            c.tells("conflict_undecided", "public.orders (2)")
        })?;
        c.order(&["conflict", "decide", "1", "keep-local"])?;
        all_have(cluster, "early9000,late0", STATES)?;
        b.application_sql("insert into orders values (12, 'of b')")?;
        all_have(cluster, 12, "count(*)")
    })
}

#[test]
fn under_apply_remote_the_older_row_wins() -> Result<()> {
    with("apply_remote", |cluster, [a, b, c]| {
        collide(cluster, [a, b], 1)?;
        all_have(cluster, "early9000", STATES)?;
        collide(cluster, [c, a], 2)?;
        all_have(cluster, "early9000,early9000", STATES)?;
        // The history doesn't have all of such a row.
        for other in [b, c] {
            cluster.net.cut(a.name(), other.name())?;
        }
        a.application_sql("insert into orders values (12, 'large', repeat('x', 500000))")?;
        b.application_sql("insert into orders values (12, 'small', '')")?;
        cluster.net.heal()?;
        all_have(cluster, 500_000, "sum(length(note)) filter (where id = 12)")?;
        all_have(cluster, 10, "count(*)")
    })
}

/// The setting is an alias: pglogical's own `keep_local` would leave each node its row.
#[test]
fn under_keep_local_the_later_row_wins() -> Result<()> {
    with("keep_local", |cluster, [a, b, _]| {
        let configured = a
            .status()?
            .cluster
            .context("no cluster")?
            .conflict_resolution;
        ensure!(configured == "keep_local", "{configured}");
        let applied = a.sql("show pglogical.conflict_resolution")?;
        ensure!(applied == "last_update_wins", "{applied}");
        collide(cluster, [a, b], 1)?;
        all_have(cluster, "late0", STATES)
    })
}
