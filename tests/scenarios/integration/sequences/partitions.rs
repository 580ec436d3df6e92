//! A table that is partitioned by a sequence with ranges gets a notice and a finding, and its remedies work.

use crate::RECOVERY_MAX;
use crate::writes::play_with;
use anyhow::{Context, Result, ensure};
use pgaa_core::finding::{Finding, Health};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;

/// Each statement, and the table that it is warned of.
const STATEMENTS: [(&str, Option<&str>); 9] = [
    (
        "create table entry (id bigserial primary key) partition by range (id)",
        Some("entry"),
    ),
    (
        "create table entry_0 partition of entry for values from (1) to (1000000)",
        None,
    ),
    (
        "create table job (id int generated always as identity primary key) partition by range (id)",
        Some("job"),
    ),
    (
        "create table line (entry bigint references entry) partition by range (entry)",
        Some("line"),
    ),
    (
        "create table late (id bigint) partition by range (id)",
        None,
    ),
    (
        "create sequence number; alter table late alter id set default nextval('number')",
        Some("late"),
    ),
    (
        "create table sliced (id serial) partition by range ((id / 1000))",
        Some("sliced"),
    ),
    (
        "create table hashed (id bigserial) partition by hash (id)",
        None,
    ),
    (
        "create table dated (id bigserial, day date) partition by range (day)",
        None,
    ),
];

fn findings(node: &Node) -> Result<Vec<Finding>> {
    let mut all = node.status()?.findings;
    all.retain(|it| it.code == "partitioned_by_sequence");
    Ok(all)
}

fn await_reported(cluster: &Cluster, tables: &[&str]) -> Result<()> {
    let reports = |node: &Node| {
        let found = findings(node)?;
        let mut names: Vec<_> = found
            .iter()
            .filter_map(|it| it.text.split(['.', ' ']).nth(1))
            .collect();
        names.sort_unstable();
        ensure!(names == tables, "{}: {names:?}", node.name());
        Ok(())
    };
    let all = |cluster: &Cluster| cluster.nodes().iter().try_for_each(reports);
    cluster
        .eventually(RECOVERY_MAX, "status names the tables", all)
        .map(drop)
}

#[test]
fn partitions_that_lack_the_keys_of_other_nodes_are_reported_until_they_are_added() -> Result<()> {
    play_with("select", |cluster, all @ [a, b, _]| {
        for (statement, table) in STATEMENTS {
            let output = a.application(a, "psql").args(["-Xc", statement]).output()?;
            let said = String::from_utf8(output.stderr)?;
            let notice = table.map(|name| format!("NOTICE:  public.{name} is partitioned by"));
            let is_right = notice.map_or(said.is_empty(), |it| said.starts_with(&it));
            ensure!(output.status.success() && is_right, "{statement}: {said}");
        }
        await_reported(cluster, &["entry", "job", "late", "line", "sliced"])?;
        b.refuses("insert into entry default values", "no partition")?;

        a.application_sql("create table job_default partition of job default")?;
        cluster.await_schema(a)?;
        b.application_sql("insert into job default values")?;
        await_answer(cluster, &all, "select count(*) from job_default", "1")?;
        let certain = findings(b)?
            .into_iter()
            .filter(|it| it.severity == Health::Degraded);
        let mut remedies = String::new();
        for finding in certain {
            remedies += finding
                .command
                .split_once("Otherwise: ")
                .context("no statement")?
                .1;
            remedies += ";";
        }
        // As docs/applications.md describes it for rows in the default partition.
        a.application_sql(&format!(
            "begin; create temporary table stray on commit drop as table job_default; delete from job_default;
             {remedies} insert into job overriding system value table stray; commit"
        ))?;
        await_reported(cluster, &["sliced"])?;
        for node in all {
            node.application_sql(
                "insert into entry default values; insert into job default values",
            )?;
        }
        let rows = "select (select count(*) from entry), (select count(*) from job_16777217)";
        await_answer(cluster, &all, rows, "3|3")
    })
}

#[test]
fn with_one_writer_partitions_for_rising_keys_are_enough() -> Result<()> {
    let schema = format!("{}; {}", STATEMENTS[0].0, STATEMENTS[1].0);
    play_with(&schema, |cluster, all @ [a, ..]| {
        a.application_sql("insert into entry default values")?;
        await_reported(cluster, &["entry"])?;
        a.order(&["config", "set", "writes.mode=home"])?;
        for node in all {
            cluster.eventually(RECOVERY_MAX, "it becomes the home, and inserts", |_| {
                node.order(&["home", "move", node.name()])?;
                node.application_sql("insert into entry default values")
                    .map(drop)
            })?;
        }
        await_answer(cluster, &all, "select count(*) from entry_0", "4")?;
        await_reported(cluster, &[])
    })
}
