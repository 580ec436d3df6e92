//! A conflict is recorded exactly if neither author had seen the other's write, with both rows, and counted once.

use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::conflicts::report::ConflictReport;
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

const ITEMS: &str = "create table public.items (id int primary key, note text not null,
                                                \"odd name\" text)";

/// Rows that both nodes write.
const ROWS: u32 = 500;

fn same_rows(cluster: &Cluster) -> Result<()> {
    let digest = |node: &Node| {
        node.sql(
            "select count(*), md5(string_agg(i::text, E'\\n' order by id)) from public.items i",
        )
    };
    let [a, b] = cluster.each()?;
    let (on_a, on_b) = (digest(a)?, digest(b)?);
    ensure!(on_a == on_b, "a has {on_a}, b has {on_b}");
    Ok(())
}

fn assemble(cluster: &Cluster) -> Result<()> {
    cluster.await_assembly(ASSEMBLY_MAX)?;
    cluster.change_schema(ITEMS)?;
    cluster.eventually(seconds(30), "public.items is replicated", |c| {
        c.replicates(&["public.items"])
    })?;
    let [a, _] = cluster.each()?;
    a.application_sql(&format!(
        "insert into public.items select i, 'first', '' from generate_series(1, {ROWS}) as i"
    ))?;
    cluster.eventually(seconds(30), "b has the rows", same_rows)?;
    Ok(())
}

#[test]
fn conflicts_are_told_once_and_true_ones_from_ordinary_updates() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        assemble(cluster)?;
        ordinary_updates(cluster, [a, b])?;
        outage(cluster, [a, b])?;
        cluster.eventually(seconds(15), "status counts them", |_| {
            let conflicts = a.status()?.conflicts;
            ensure!(
                conflicts.reading && conflicts.hour.conflicts == 23,
                "{conflicts:?}"
            );
            Ok(())
        })?;
        told(a)?;
        what_was_counted_lasts(cluster, [a, b])
    })
}

/// Each row is updated by the node that did not write it last, as soon as that has it.
fn ordinary_updates(cluster: &Cluster, [a, b]: [&Node; 2]) -> Result<()> {
    for node in [b, a, b] {
        let name = node.name();
        node.application_sql(&format!("update public.items set note = note || '{name}'"))?;
        cluster.eventually(seconds(30), "the updates have arrived", same_rows)?;
    }
    for (node, expected) in [(a, "1000|0|0"), (b, "500|0|0")] {
        let counts = "select sum(lines), sum(conflicts) + sum(unsure), (select count(*) from pgaa.conflict_history)
                        from pgaa.conflict_tally";
        await_admin_answer(cluster, &[node], counts, expected)?;
    }
    Ok(())
}

/// Both nodes write the same rows while they can't see one another.
fn outage(cluster: &Cluster, [a, b]: [&Node; 2]) -> Result<()> {
    cluster.net.cut("a", "b")?;
    for node in [a, b] {
        let name = node.name();
        node.application_sql(&format!(
            "update public.items set note = '{name}' where id <= 20;
             insert into public.items values (9001, repeat('é', 20000) || E'\"\\\\\\n{name}', repeat('x', 30000));
             delete from public.items where id = 30"
        ))?;
    }
    b.application_sql("delete from public.items where id = 40")?;
    a.application_sql("update public.items set note = repeat('é', 30) where id = 40")?;
    cluster.net.heal()?;
    cluster.eventually(RECOVERY_MAX, "the conflicts are recorded", |_| {
        kinds(
            a,
            "insert_insert 1, update_update 20, delete_missing 1, delete_update 1",
        )?;
        kinds(
            b,
            "insert_insert 1, update_update 20, delete_missing 1, update_missing 1",
        )
    })?;
    let inserts = "select object_key, object_index, conflict_resolution, local_tuple_origin_name, remote_node_name,
                          local_tuple ->> 'note' = repeat('é', 20000) || E'\"\\\\\\n' || local_tuple_origin_name,
                          remote_tuple ->> 'note' = repeat('é', 20000) || E'\"\\\\\\n' || remote_node_name,
                          remote_tuple ->> 'odd name', clock_trusted
                     from pgaa.conflict_history where conflict_type = 'insert_insert'";
    await_admin_answer(
        cluster,
        &[a],
        inserts,
        "id=9001|items_pkey|apply_remote|a|b|t|t|(not shown)|t",
    )?;
    await_admin_answer(
        cluster,
        &[b],
        inserts,
        "id=9001|items_pkey|keep_local|b|a|t|t|(not shown)|t",
    )?;
    let missing = "select object_key, remote_tuple ->> 'note' from pgaa.conflict_history where conflict_type = 'update_missing'";
    await_admin_answer(cluster, &[b], missing, &format!("id=40|{}", "é".repeat(30)))?;
    await_admin_answer(
        cluster,
        &[b],
        "select note = repeat('é', 30) from public.items where id = 40",
        "t",
    )?;
    cluster.eventually(RECOVERY_MAX, "the rows are the same", same_rows)?;
    // Row 30 is deleted, and row 40 has a's note. In the other conflicts b wrote last.
    let notes = "select count(*), count(*) filter (where id <= 20 and note = 'b'), count(*) filter (where note = 'firstbab'),
                        max(right(note, 1)) filter (where id = 9001)
                   from public.items";
    await_admin_answer(cluster, &[a], notes, "500|20|478|b")
}

fn kinds(node: &Node, expected: &str) -> Result<()> {
    let found = node.sql(
        "select string_agg(conflict_type || ' ' || n, ', ' order by
                           conflict_type = 'update_missing', conflict_type desc, n)
           from (select conflict_type, count(*) as n from pgaa.conflict_history
                  where concurrent group by 1) as t",
    )?;
    let sorted = |text: &str| {
        let mut parts: Vec<String> = text.split(", ").map(str::to_owned).collect();
        parts.sort();
        parts
    };
    ensure!(
        sorted(&found) == sorted(expected),
        "{}: {found}, not {expected}",
        node.name()
    );
    Ok(())
}

/// The command says what is in the table, filtered.
fn told(node: &Node) -> Result<()> {
    let ask = |arguments: &[&str]| -> Result<ConflictReport> {
        let all = [&["conflict", "list", "-o", "json"], arguments].concat();
        Ok(serde_json::from_str(&node.order(&all)?)?)
    };
    let all = ask(&["--limit", "1000"])?;
    ensure!(all.counts.conflicts >= 22, "{:?}", all.counts);
    ensure!(all.counts.ordinary >= 1000, "{:?}", all.counts);
    let table = all.tables.first().context("no table has conflicts")?;
    ensure!(table.name == "public.items", "{table:?}");
    let pair = all.pairs.first().context("no pair has conflicts")?;
    ensure!(pair.name == "a - b", "{pair:?}");
    ensure!(!all.advice.is_empty(), "no advice");
    let unknown = node.ask(&["conflict", "list", "--table", "public.other"])?;
    let said = String::from_utf8_lossy(&unknown.stderr).into_owned();
    ensure!(
        !unknown.status.success() && said.contains("no table public.other"),
        "of a table that doesn't exist: {said}"
    );
    let both = ask(&["--pair", "b,a", "--limit", "1000"])?;
    ensure!(both.conflicts.len() == all.conflicts.len(), "{both:?}");
    let text = node.order(&["conflict", "list"])?;
    ensure!(
        text.contains("public.items") && text.contains("id=9001"),
        "{text}"
    );
    Ok(())
}

/// Conflicts that arrive without an agent, in a server that logs next to nothing, survive a crash of that server.
fn what_was_counted_lasts(cluster: &Cluster, [a, b]: [&Node; 2]) -> Result<()> {
    const UPDATES: &str =
        "select count(*) from pgaa.conflict_history where object_key ~ '^id=[1-4][0-9][0-9]$'";
    a.kill9_agent()?;
    for setting in [
        "log_min_messages = panic",
        "log_error_verbosity = terse",
        "pglogical.conflict_log_level = debug5",
    ] {
        a.sql(&format!("alter system set {setting}"))?;
    }
    cluster.net.cut("a", "b")?;
    a.application_sql("update public.items set note = 'lost' where id between 100 and 299")?;
    a.application_sql("delete from public.items where id between 300 and 499")?;
    b.application_sql("update public.items set note = 'won' where id between 100 and 499")?;
    for is_healed in [false, true] {
        a.kill9_postmaster()?;
        if !is_healed {
            cluster.net.heal()?;
        }
        a.start_postgres()?;
        await_admin_answer(cluster, &[a], UPDATES, "400")?;
    }
    a.start_agent()?;
    for node in [a, b] {
        await_admin_answer(
            cluster,
            &[node],
            "select count(*) from public.items where note = 'won'",
            "400",
        )?;
        await_admin_answer(
            cluster,
            &[node],
            "select sum(conflicts) from pgaa.conflict_tally",
            "423",
        )?;
        await_admin_answer(cluster, &[node], UPDATES, "400")?;
    }
    Ok(())
}

#[test]
fn a_missing_row_is_repaired_whatever_its_key_looks_like() -> Result<()> {
    play(2, |cluster| {
        let nodes @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table \"a b\" (k text primary key, v text);
             insert into \"a b\" values ('x v[text]:y'), (repeat('ü', 40)), ('(null)')",
        )?;
        await_admin_answer(cluster, &[b], "select count(*) from \"a b\"", "3")?;
        cluster.net.cut("a", "b")?;
        b.application_sql("delete from \"a b\"")?;
        a.application_sql("update \"a b\" set v = 'later'")?;
        cluster.net.heal()?;
        for node in nodes {
            await_admin_answer(
                cluster,
                &[node],
                "select count(*) from \"a b\" where v = 'later'",
                "3",
            )?;
        }
        let recorded = "select string_agg(coalesce(object_key, json_typeof(remote_tuple)), ' ' order by conflict_id)
                          from pgaa.conflict_history where conflict_type = 'update_missing'";
        await_admin_answer(
            cluster,
            &[b],
            recorded,
            &format!("k=x v[text]:y k={} k=(null)", "ü".repeat(40)),
        )
    })
}

#[test]
fn the_later_write_wins_although_triggers_are_disabled() -> Result<()> {
    play(2, |cluster| {
        let nodes @ [a, b] = cluster.each()?;
        assemble(cluster)?;
        nodes.iter().try_for_each(|node| node.stop_agent())?;
        cluster.net.cut("a", "b")?;
        for (node, note) in [(a, "older"), (b, "newer")] {
            node.sql_here("alter table public.items disable trigger all")?;
            node.application_sql(&format!("insert into public.items values (0, '{note}')"))?;
        }
        cluster.net.heal()?;
        let note = "select note from public.items where id = 0";
        await_admin_answer(
            cluster,
            &[b],
            "select conflict_resolution from pgaa.conflict_history",
            "keep_local",
        )?;
        nodes
            .iter()
            .try_for_each(|node| await_admin_answer(cluster, &[node], note, "newer"))
    })
}
