//! What a mesh of a release stores before its upgrade, and the checks that all of it is there afterwards.

use super::FIRST_RELEASE;
use crate::restore::backup;
use crate::restore::backups::sql_at;
use crate::seconds;
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use std::collections::BTreeSet;

/// The schema "harness" is not replicated: it holds the sales that each node has committed.
const SCHEMA: &str = "
    create table public.sales (id serial primary key, receipt uuid not null, paid boolean not null default false);
    create table public.prices (id int primary key, cents int not null);
    create table public.taxes (country text primary key, percent int not null);
    create table public.versions (number int);
    insert into public.versions values (1);
    create schema harness;
    create table harness.committed (id bigint, receipt uuid)";

/// Releases that replicate only the inserts of a table without a key.
const INSERTS_ONLY: [&str; 2] = [FIRST_RELEASE, "e6dc4b3"];

/// One transaction of the application.
pub const SALE: (&str, &str) = (
    "sale",
    "begin;
     insert into public.sales (receipt) values (gen_random_uuid()) returning id \\gset
     update public.sales set paid = true where id = :id;
     insert into harness.committed select id, receipt from public.sales where id = :id;
     commit;\n",
);

const CONFLICTS: &str = "select conflict_id, conflict_type, local_tuple, remote_tuple
    from pgaa.conflict_history where object_name = 'prices' order by 1 limit 1";

/// Creates the tables as the manual of that release says.
pub fn create(cluster: &Cluster, nodes: &[&Node], release: &str) -> Result<()> {
    if release == FIRST_RELEASE {
        for node in nodes {
            node.sql("create role app login; alter database shop owner to app")?;
            node.application_sql(SCHEMA)?;
            node.order(&["sequences", "fix"])?;
        }
    } else {
        nodes[0].application_sql(SCHEMA)?;
    }
    let mut expected = vec!["public.prices", "public.sales", "public.taxes"];
    if !INSERTS_ONLY.contains(&release) {
        expected.push("public.versions");
    }
    cluster.eventually(seconds(30), "the shop is replicated", |_| {
        for node in nodes {
            let tables = node.status()?.tables.replicated;
            ensure!(tables == expected, "{tables:?}");
        }
        Ok(())
    })?;
    nodes[0].application_sql("insert into public.taxes values ('DE', 19), ('FR', 20)")?;
    nodes[0].application_sql("insert into public.prices values (1, 100), (2, 200)")?;
    await_answer(cluster, nodes, "select count(*) from public.prices", "2")
}

/// What the release has stored.
pub struct Stored {
    pub token: String,
    conflict: String,
    backed_up_at: String,
}

/// Makes a token, a conflict and a backup.
pub fn store(cluster: &Cluster, [a, b, _]: [&Node; 3]) -> Result<Stored> {
    let created = a.order(&["token", "create"])?;
    let token = created
        .split_whitespace()
        .find(|word| word.starts_with("pgaa1."));
    cluster.net.isolate("a")?;
    a.application_sql("update public.prices set cents = 101 where id = 1")?;
    b.application_sql("update public.prices set cents = 102 where id = 1")?;
    // A relay would omit the older change, which has lost there already.
    cluster.net.reconnect("a", "b")?;
    cluster.eventually(seconds(120), "the conflict is stored", |_| {
        ensure!(!b.sql(CONFLICTS)?.is_empty(), "no conflict");
        Ok(())
    })?;
    cluster.net.heal()?;
    await_answer(
        cluster,
        &[a],
        "select cents from public.prices where id = 1",
        "102",
    )?;
    cluster.eventually(seconds(120), "a backup is stored", |_| {
        let report = a.status()?.backup.context("no backups")?;
        ensure!(report.last.is_some(), "{report:?}");
        Ok(())
    })?;
    // pgBackRest knows the end of a backup to the second.
    let backed_up_at = a.sql("select clock_timestamp() from pg_sleep(2)")?;
    Ok(Stored {
        token: token.context("no token was printed")?.to_owned(),
        conflict: b.sql(CONFLICTS)?,
        backed_up_at,
    })
}

/// Leaves a row in the queue of `lacking`: an update finds it missing there while another agent is stopped.
pub fn queue_row(cluster: &Cluster, lacking: &Node, author: &Node) -> Result<()> {
    lacking.sql_unsent("delete from public.prices where id = 2")?;
    author.application_sql("update public.prices set cents = 201 where id = 2")?;
    let queued =
        "select count(*) from pgaa.suspects where relation = 'public.prices' and key = '{2}'";
    cluster
        .eventually(seconds(30), "a row is queued", |_| {
            ensure!(lacking.sql(queued)? == "1");
            Ok(())
        })
        .map(drop)
}

impl Stored {
    /// The conflict is still on record, and the backup restores to a moment before the upgrade.
    pub fn is_intact(&self, [a, b, _]: [&Node; 3]) -> Result<()> {
        ensure!(
            b.sql(CONFLICTS)? == self.conflict,
            "the conflict has changed"
        );
        let listed = b.order(&["conflict", "list"])?;
        ensure!(listed.contains("prices"), "{listed}");
        let to = a.file("restored").display().to_string();
        let restore = [
            "restore",
            "--to",
            &to,
            "--target-time",
            &self.backed_up_at,
            "-o",
            "json",
        ];
        let restored = backup(a, &restore)?;
        ensure!(restored.status.success(), "{restored:?}");
        let copy: serde_json::Value = serde_json::from_slice(&restored.stdout)?;
        let socket = copy["socket_directory"]
            .as_str()
            .with_context(|| copy.to_string())?;
        let prices = sql_at(
            socket.as_ref(),
            "select cents from public.prices order by id",
        );
        let removed = backup(a, &["remove-copy", &to])?;
        ensure!(removed.status.success(), "{removed:?}");
        ensure!(prices? == "102\n200", "the backup has other prices");
        let compared = backup(
            a,
            &[
                "diff",
                "prices",
                "--target-time",
                &self.backed_up_at,
                "-o",
                "json",
            ],
        )?;
        let report: serde_json::Value =
            serde_json::from_slice(&compared.stdout).with_context(|| format!("{compared:?}"))?;
        ensure!(report["tables"][0]["changed"] == 1, "{report}");
        Ok(())
    }
}

/// Every node has exactly the sales that were committed, and no transaction has failed.
pub fn has_all_rows(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    let lines = |text: String| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
    cluster.eventually(seconds(60), "all nodes have all sales", |_| {
        let mut committed = BTreeSet::new();
        for node in nodes {
            let log = std::fs::read_to_string(node.file("pgbench.log"))?;
            ensure!(!log.contains("error"), "{}: {log}", node.name());
            let own = lines(node.sql("select id, receipt, true, 'EUR' from harness.committed")?);
            ensure!(!own.is_empty(), "{} has sold nothing", node.name());
            committed.extend(own);
        }
        for node in nodes {
            let found = lines(
                node.application_sql("select id, receipt, paid, currency from public.sales")?,
            );
            let wrong = found.symmetric_difference(&committed).count();
            ensure!(wrong == 0, "{wrong} sales are wrong on {}", node.name());
        }
        Ok(())
    })?;
    await_answer(
        cluster,
        nodes,
        "select cents from public.prices order by id",
        "102\n201",
    )?;
    await_answer(
        cluster,
        nodes,
        "select number from public.versions order by 1",
        "1\n2",
    )
}
