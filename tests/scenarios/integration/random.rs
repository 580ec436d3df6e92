//! Random tables and random transactions on all nodes at once, with few keys so that they collide: in the end all
//! rows are the same everywhere. `ROUNDS` says how many schemas are played, `SEED` which one is the first.

use crate::verify::verify;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::verify::{ComparisonResult, TableReport};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::thread;

/// So many keys are used, so that nodes meet at the same rows.
const KEYS: u32 = 12;

/// Transactions of each node.
const TRANSACTIONS: usize = 60;

/// What an agent may need, MiB.
const MEMORY_MAX: u64 = 256;

/// Types, each with values made of a number `$`.
const TYPES: [(&str, &str); 16] = [
    ("int", "$"),
    ("bigint", "$::bigint * 3000000000"),
    ("numeric(12, 3)", "$ / 7.0"),
    ("float8", "$ / 3.0::float8"),
    ("text", "repeat('ä' || $, $ % 5 * 9)"),
    ("varchar(40)", "'v' || $"),
    ("boolean", "$ % 2 = 0"),
    (
        "timestamptz",
        "'2026-01-01'::timestamptz + $ * interval '1 hour'",
    ),
    ("date", "'2026-01-01'::date + $"),
    ("uuid", "md5($::text)::uuid"),
    ("jsonb", "jsonb_build_object('n', $, 'a', array[$, null])"),
    ("int[]", "array[$, null, $ + 1]"),
    ("bytea", "decode(md5($::text), 'hex')"),
    ("inet", "'10.0.0.0'::inet + $"),
    ("int4range", "int4range($, $ + 3)"),
    ("mood", "(enum_range(null::mood))[1 + $ % 3]"),
];

/// Types of keys.
const KEY_TYPES: [(&str, &str); 4] = [
    ("int", "$"),
    ("text", "'k' || $"),
    ("uuid", "md5($::text)::uuid"),
    ("numeric", "$ / 4.0"),
];

/// A table, as far as transactions have to know it.
struct Table {
    name: String,
    /// The expression of the key's first column.
    key: &'static str,
    /// Has the key a second column, `part`?
    double: bool,
    /// The other columns, with the expressions of their values.
    columns: Vec<(String, &'static str)>,
}

fn value(expression: &str, random: &mut StdRng, below: u32) -> String {
    expression.replace('$', &random.random_range(0..below).to_string())
}

/// Writes a table's statement. What others refer to has no second unique key: which of two conflicting rows goes
/// can then depend on rows that refer to them, and a person decides.
fn create(number: usize, referred: Option<&Table>, random: &mut StdRng) -> (Table, String) {
    let name = format!("random_{number}");
    let (key_type, key) = *KEY_TYPES.choose(random).unwrap_or(&KEY_TYPES[0]);
    let double = random.random_bool(0.3);
    let mut columns = Vec::new();
    let mut text = format!("create table {name} (id {key_type} not null");
    if double {
        text += ", part int not null default 0";
    }
    for place in 0..random.random_range(1..6) {
        let (kind, expression) = *TYPES.choose(random).unwrap_or(&TYPES[0]);
        let column = format!("c{place}");
        let _ = write!(text, ", {column} {kind}");
        let refers = referred.is_some();
        if refers && random.random_bool(0.25) && kind != "boolean" {
            text += " unique";
        } else if refers && kind == "int4range" {
            let _ = write!(text, ", exclude using gist ({column} with &&)");
        } else if random.random_bool(0.2) {
            let _ = write!(
                text,
                " check ({column} is null or {column}::text <> 'never')"
            );
        }
        columns.push((column, expression));
    }
    if let Some(other) = referred.filter(|other| !other.double) {
        let kind = KEY_TYPES.iter().find(|(_, key)| *key == other.key);
        let kind = kind.map_or("int", |(kind, _)| *kind);
        let action = ["cascade", "set null", "no action"].choose(random);
        let _ = write!(
            text,
            ", other {kind} references {} on delete {}",
            other.name,
            action.unwrap_or(&"cascade")
        );
        columns.push(("other".to_owned(), other.key));
    }
    let key_columns = if double { "part, id" } else { "id" };
    let _ = write!(text, ", primary key ({key_columns}));");
    let table = Table {
        name,
        key,
        double,
        columns,
    };
    (table, text)
}

/// One statement that changes rows.
fn change(table: &Table, random: &mut StdRng) -> String {
    let name = &table.name;
    let key = value(table.key, random, KEYS);
    let (column, expression) = &table.columns[random.random_range(0..table.columns.len())];
    let new = if random.random_bool(0.1) {
        "null".to_owned()
    } else {
        value(expression, random, KEYS * 2)
    };
    match random.random_range(0..100) {
        0..45 => {
            let mut names = "id".to_owned();
            let mut values = key;
            if table.double {
                names += ", part";
                let _ = write!(values, ", {}", random.random_range(0..2));
            }
            for (column, expression) in &table.columns {
                names += &format!(", {column}");
                values += &format!(", {}", value(expression, random, KEYS * 2));
            }
            let rest = ["", " on conflict do nothing"].choose(random);
            format!(
                "insert into {name} ({names}) values ({values}){};",
                rest.unwrap_or(&"")
            )
        }
        45..75 => format!("update {name} set {column} = {new} where id = {key};"),
        75..80 => format!("update {name} set {column} = {column};"),
        80..98 => format!("delete from {name} where id = {key};"),
        98 => format!("delete from {name};"),
        _ => format!("truncate {name} cascade;"),
    }
}

/// What one node does. Statements may fail, as those of applications do.
fn transactions(tables: &[Table], random: &mut StdRng) -> String {
    let mut text = String::new();
    for _ in 0..TRANSACTIONS {
        text += "begin;\n";
        for _ in 0..random.random_range(1..5) {
            let Some(table) = tables.choose(random) else {
                continue;
            };
            let change = change(table, random);
            if random.random_bool(0.1) {
                text += &format!("savepoint s; {change} rollback to s;\n")
            } else {
                text += &format!("{change}\n")
            }
        }
        text += "insert into ledger values (gen_random_uuid()) returning id;\ncommit;\n";
    }
    text
}

/// Returns the keys that the committed transactions have inserted into `ledger`, one a line.
fn run(node: &Node, script: &str) -> Result<String> {
    let file = node.file("random.sql");
    pgaa_harness::command::server_file(&file, script, 0o644)?;
    let mut command = node.application(node, "psql");
    let output = command.args(["-XqAt", "-f"]).arg(&file).output()?;
    ensure!(output.status.success(), "psql: {}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}

/// Prints the newest repairs and conflicts of these tables, as each node has stored them.
fn print_history(cluster: &Cluster, tables: &[Table]) {
    for node in cluster.nodes() {
        for Table { name, .. } in tables {
            for (history, of_table) in [
                ("pgaa.repairs", format!("relation = 'public.{name}'")),
                ("pgaa.conflict_history", format!("object_name = '{name}'")),
            ] {
                let newest =
                    format!("select * from {history} where {of_table} order by 1 desc limit 100");
                let rows = node
                    .sql(&newest)
                    .unwrap_or_else(|error| format!("{error:#}"));
                eprintln!("----- {} {history} {name}\n{rows}", node.name());
            }
        }
    }
}

#[test]
fn random_transactions_leave_the_same_rows_on_all_nodes() -> Result<()> {
    let number = |name: &str| {
        std::env::var(name)
            .ok()
            .and_then(|text| text.parse::<u64>().ok())
    };
    let rounds = number("ROUNDS").unwrap_or(4);
    let first = number("SEED").unwrap_or_else(rand::random);
    play(3, |cluster| {
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create type mood as enum ('low', 'fair', 'high')")?;
        for seed in (0..rounds).map(|round| first.wrapping_add(round)) {
            round(cluster, seed).with_context(|| format!("repeat it with SEED={seed} ROUNDS=1"))?;
        }
        for node in cluster.nodes() {
            let peak = crate::large::peak_mb(node)?;
            eprintln!("the agent of {} needed {peak} MiB", node.name());
            ensure!(
                peak < MEMORY_MAX,
                "the agent of {} needed {peak} MiB",
                node.name()
            );
        }
        Ok(())
    })
}

fn round(cluster: &Cluster, seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let nodes = cluster.nodes();
    let mut tables: Vec<Table> = Vec::new();
    let mut schema = "create table ledger (id uuid primary key);".to_owned();
    for number in 0..random.random_range(1..4) {
        // Only the first is referred to.
        let (table, text) = create(number, tables.first(), &mut random);
        tables.push(table);
        schema += &text;
    }
    let author = &nodes[random.random_range(0..nodes.len())];
    author.application_sql(&schema).context(schema.clone())?;
    cluster.await_schema(author)?;
    let scripts: Vec<String> = nodes
        .iter()
        .map(|_| transactions(&tables, &mut random))
        .collect();
    let printed = thread::scope(|scope| {
        let work = nodes.iter().zip(&scripts);
        let running: Vec<_> = work
            .map(|(node, script)| scope.spawn(|| run(node, script)))
            .collect();
        running
            .into_iter()
            .map(|one| one.join().expect("it does not panic"))
            .collect::<Result<String>>()
    })?;
    let committed: BTreeSet<&str> = printed.lines().collect();
    ensure!(!committed.is_empty(), "every transaction has failed");
    let what = format!("all rows are the same, seed {seed}");
    let equal = cluster.eventually(seconds(90), &what, |_| {
        let names: Vec<&str> = tables.iter().map(|table| table.name.as_str()).collect();
        let report = verify(&nodes[0], &names)?;
        let wrong = |table: &&TableReport| table.finding() != ComparisonResult::Equal;
        let wrong: Vec<&TableReport> = report.tables.iter().filter(wrong).collect();
        ensure!(wrong.is_empty() && report.left_out.is_empty(), "{wrong:?}");
        for node in nodes {
            let ledger = node.sql("table ledger")?;
            let found: BTreeSet<&str> = ledger.lines().collect();
            ensure!(
                found == committed,
                "{} has {} of {} transactions",
                node.name(),
                found.len(),
                committed.len()
            );
        }
        Ok(())
    });
    if equal.is_err() {
        print_history(cluster, &tables);
    }
    equal.context(schema)?;
    let names = tables
        .iter()
        .rev()
        .map(|table| format!("drop table {};", table.name));
    author.application_sql(&(names.collect::<String>() + "drop table ledger"))?;
    cluster.await_schema(author)
}
