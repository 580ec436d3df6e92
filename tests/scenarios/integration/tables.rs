//! Tables come into the replication set by themselves, and what can't be replicated safely is a
//! critical warning with the command that helps.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::finding::{Finding, Health};
use pgaa_core::replication::tables::TableWaiting;
use pgaa_core::schema::unreplicated::UnreplicatedKind;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

#[test]
fn tables_are_replicated_from_their_first_row() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.application_sql(
            "create table public.items (id uuid primary key, name text);
             insert into public.items values (gen_random_uuid(), 'the first')",
        )?;
        cluster.eventually(seconds(20), "all have the first row", |c| {
            for node in c.nodes() {
                let found = node.sql("select count(*) from public.items")?;
                ensure!(found == "1", "{}: {found}", node.name());
            }
            c.replicates(&["public.items"])
        })?;
        differing_then_alike(cluster, [a, b, c])?;
        no_primary_key(cluster, a)?;
        cluster.change_schema(
            "create table public.tickets (id bigserial primary key, by_node text)",
        )?;
        serial_keys_do_not_collide(cluster)?;
        plain_sequence(cluster, a)?;
        values_go_on(cluster)?;
        sequences_are_changed_elsewhere(cluster, [a, b])
    })
}

/// As after a change that somebody has kept to one node.
fn differing_then_alike(cluster: &Cluster, [a, b, c]: [&Node; 3]) -> Result<()> {
    const TABLE: &str = "create table public.parts (id uuid primary key, weight int)";
    a.sql_here(TABLE)?;
    b.sql_here(TABLE)?;
    cluster.eventually(seconds(20), "a says that c lacks public.parts", |_| {
        let lacking = waiting(a, "public.parts")?.lacking;
        ensure!(lacking.contains("c"), "lacking: {lacking:?}");
        Ok(())
    })?;
    c.sql_here("create table public.parts (id uuid primary key, weight text)")?;
    cluster.eventually(seconds(20), "a says that public.parts differs on c", |_| {
        let differing = waiting(a, "public.parts")?.differing;
        ensure!(differing.contains("c"), "differing: {differing:?}");
        Ok(())
    })?;
    c.sql_here("alter table public.parts alter weight type int using weight::int")?;
    cluster.eventually(seconds(20), "all replicate public.parts", |c| {
        c.replicates(&["public.parts"])
    })?;
    Ok(())
}

fn no_primary_key(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster.change_schema("create table public.log (line text)")?;
    cluster.eventually(seconds(20), "a table without a key is replicated", |c| {
        c.replicates(&["public.log"])
    })?;
    let unreplicated = node.status()?.tables.unreplicated;
    ensure!(
        unreplicated
            .iter()
            .all(|one| one.kind != UnreplicatedKind::NoPrimaryKey)
    );
    cluster.change_schema(
        "alter table public.log add id uuid primary key default gen_random_uuid()",
    )?;
    cluster.eventually(seconds(20), "with a primary key it is replicated", |c| {
        c.replicates(&["public.log"])
    })?;
    Ok(())
}

/// As after a restore, or an upgrade of an earlier version.
fn plain_sequence(cluster: &Cluster, node: &Node) -> Result<()> {
    for node in cluster.nodes() {
        node.sql_here(
            "alter sequence public.tickets_id_seq minvalue 1 no maxvalue start 1 restart 100",
        )?;
        cluster.eventually(seconds(20), "a plain sequence is critical", |_| {
            let finding = critical(node, "plain_sequence", "public.tickets")?;
            let help = finding.command;
            ensure!(help.contains("sequences fix"), "help is {help:?}");
            Ok(())
        })?;
    }
    node.order(&["sequences", "fix"])?;
    cluster.eventually(seconds(20), "the warning is gone on all nodes", |c| {
        for node in c.nodes() {
            let warned = critical(node, "plain_sequence", "public.tickets").is_ok();
            ensure!(!warned, "{} still warns", node.name());
        }
        Ok(())
    })?;
    cluster.change_schema("delete from public.tickets")?;
    serial_keys_do_not_collide(cluster)
}

/// A node that has used most of its values of an integer sequence gets others, which no other node has.
fn values_go_on(cluster: &Cluster) -> Result<()> {
    cluster.change_schema("create table public.visits (id serial primary key, by_node text)")?;
    for node in cluster.nodes() {
        node.application_sql(
            "select setval('visits_id_seq', (select seqmax - 1000 from pg_sequence
                                              where seqrelid = 'visits_id_seq'::regclass))",
        )?;
    }
    for (place, node) in cluster.nodes().iter().enumerate() {
        cluster.eventually(seconds(30), "a node has further values", |_| {
            let left = node.sql(
                "select s.seqmax - v.last_value > 16000000 from pg_sequence as s, visits_id_seq as v
                  where s.seqrelid = 'visits_id_seq'::regclass",
            )?;
            ensure!(left == "t", "few are left");
            Ok(())
        })?;
        node.application_sql(&format!(
            "insert into visits (by_node) select '{place}' from generate_series(1, 2000)"
        ))?;
    }
    cluster.eventually(seconds(20), "every visit is on every node", |c| {
        for node in c.nodes() {
            let count = node.sql("select count(*) from public.visits")?;
            ensure!(count == "6000", "{} has {count}", node.name());
        }
        Ok(())
    })?;
    Ok(())
}

/// Another node than the one that has created a sequence changes it: no value is given twice.
fn sequences_are_changed_elsewhere(cluster: &Cluster, [a, b]: [&Node; 2]) -> Result<()> {
    a.application_sql(
        "create table public.invoices (id int generated by default as identity (start with 50000000) primary key);
         create table public.lines (id bigserial primary key)",
    )?;
    let insert =
        "insert into public.invoices default values; insert into public.lines default values";
    let first = a.application_sql(&format!("{insert}; select max(id) from public.invoices"))?;
    ensure!(first.trim() == "50000000", "the first is {first}");
    cluster.await_schema(a)?;
    for change in [
        "alter table public.lines alter id type int",
        "alter sequence public.invoices_id_seq cache 1; alter sequence public.lines_id_seq owned by public.lines.id",
    ] {
        b.application_sql(change)?;
        cluster.await_schema(b)?;
        for node in cluster.nodes() {
            node.application_sql(insert)?;
        }
    }
    cluster.eventually(seconds(20), "all rows are on all nodes", |c| {
        for node in c.nodes() {
            let query =
                "select (select count(*) from public.invoices), (select count(*) from public.lines)";
            let found = node.sql(query)?;
            ensure!(found == "7|7", "{}: {found}", node.name());
        }
        Ok(())
    })?;
    Ok(())
}

/// Every node inserts before it has seen the others' rows: with plain sequences all would take
/// the same keys.
fn serial_keys_do_not_collide(cluster: &Cluster) -> Result<()> {
    for node in cluster.nodes() {
        let insert = "insert into public.tickets (by_node) select $1 from generate_series(1, 20)";
        node.sql(&insert.replace("$1", &format!("'{}'", node.name())))?;
    }
    let expected = (20 * cluster.nodes().len()).to_string();
    cluster.eventually(seconds(20), "every ticket is on every node", |c| {
        for node in c.nodes() {
            let count = node.sql("select count(*) from public.tickets")?;
            ensure!(
                count == expected,
                "{} has {count} tickets of {expected}",
                node.name()
            );
        }
        Ok(())
    })?;
    Ok(())
}

fn waiting(node: &Node, table: &str) -> Result<TableWaiting> {
    let tables = node.status()?.tables;
    let found = tables
        .waiting
        .into_iter()
        .find(|waiting| waiting.table == table);
    found.with_context(|| format!("{table} is not listed as waiting: {:?}", tables.replicated))
}

fn critical(node: &Node, code: &str, about: &str) -> Result<Finding> {
    let report = node.status()?;
    let findings: Vec<String> = report
        .findings
        .iter()
        .map(|f| format!("{} {}", f.code, f.text))
        .collect();
    let wanted = |finding: &Finding| {
        finding.code == code
            && finding.severity == Health::Critical
            && finding.text.contains(about.trim_start_matches("public."))
    };
    let found = report.findings.into_iter().find(wanted);
    found.with_context(|| format!("{}: no {code} for {about} among {findings:?}", node.name()))
}
