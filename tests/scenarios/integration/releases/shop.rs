//! What a mesh of a release stores before its upgrade, and the checks that all of it works afterwards.
//!
//! The first three nodes are the members. The fourth joins after the upgrade.

use super::{await_health, has_schema_of, set_up};
use crate::restore::backup;
use crate::restore::backups::sql_at;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{run, server_directory, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::release;
use std::collections::BTreeSet;

/// What not all releases have.
#[derive(Debug, Clone, Copy)]
pub enum Feature {
    /// Schema changes and roles replicate.
    SchemaChanges,
    Module,
    Incidents,
    /// Updates and deletes of tables without a key replicate.
    KeylessChanges,
    LargeObjects,
    MeshSettings,
    Spool,
}

impl Feature {
    /// Has this release the feature?
    pub fn is_in(self, release: &str) -> bool {
        let first = match self {
            Feature::SchemaChanges => "e6dc4b3",
            Feature::Module | Feature::Incidents | Feature::KeylessChanges => "656e2a8",
            Feature::LargeObjects => "c45505d",
            Feature::MeshSettings => "1b00b51",
            Feature::Spool => "c364406",
        };
        let mut since = release::commits().skip_while(|it| *it != first);
        since.any(|it| it == release)
    }
}

/// The schema "harness" is not replicated: it holds the sales that each node has committed.
const SCHEMA: &str = "
    create table public.sales (id serial primary key, receipt uuid not null, paid boolean not null default false);
    create table public.prices (id int primary key, cents int not null);
    create table public.taxes (country text primary key, percent int not null);
    create table public.tags (id int primary key, name text unique);
    create table public.blocker (id bigserial primary key);
    create table public.versions (number int);
    insert into public.versions values (1);
    create schema harness;
    create table harness.committed (id bigint, receipt uuid)";

const ROLES: &str = "
    create role staff;
    create role clerk login password 'till 7' connection limit 7 in role staff;
    alter role clerk set lock_timeout = '7s';
    grant select on public.prices to staff";

/// One transaction of the application.
pub const SALE: (&str, &str) = (
    "sale",
    "begin;
     insert into public.sales (receipt) values (gen_random_uuid()) returning id \\gset
     update public.sales set paid = true where id = :id;
     insert into harness.committed select id, receipt from public.sales where id = :id;
     commit;\n",
);

const PRICES: &str = "select cents from public.prices order by id";
const TAGS: &str = "select id, name from public.tags order by id";

/// What the release has stored.
pub struct Shop {
    pub release: &'static str,
    token: String,
    backed_up_at: String,
}

/// Boots three nodes of a release, and has them store rows, roles, a setting, a token, a conflict, an incident and a backup.
pub fn open(cluster: &Cluster, release: &'static str) -> Result<Shop> {
    let [a, b, c, _] = cluster.each()?;
    let members = [a, b, c];
    server_directory(&a.file("repository"), 0o700)?;
    for node in members {
        set_up(cluster, node, release, 3)?;
        amend_settings(node, a, release)?;
    }
    cluster.boot(&members)?;
    cluster.eventually(ASSEMBLY_MAX, "the release forms a mesh", |it| {
        it.assembled_among(&members)
    })?;
    create(cluster, members, release)?;
    if Feature::MeshSettings.is_in(release) {
        a.order(&["config", "set", "work_mem=7MB"])?;
    }
    let created = a.order(&["token", "create"])?;
    let mut words = created.split_whitespace();
    let token = words.find(|word| word.starts_with("pgaa1."));
    collide(cluster, members, release)?;
    cluster.eventually(seconds(120), "a backup is stored", |_| {
        let report = a.status()?.backup.context("no backups")?;
        ensure!(report.last.is_some(), "{report:?}");
        Ok(())
    })?;
    Ok(Shop {
        release,
        token: token.context("no token was printed")?.to_owned(),
        // pgBackRest knows the end of a backup to the second.
        backed_up_at: a.sql("select clock_timestamp() from pg_sleep(2)")?,
    })
}

/// `owner` takes the backups. A spool is flushed only if commits wait for copies.
fn amend_settings(node: &Node, owner: &Node, release: &str) -> Result<()> {
    let repository = owner.file("repository");
    node.amend_agent(&format!(
        "[slots]\nreserve_percent = 2\n[backup]\nrepository = \"posix\"\npath = {repository:?}\n\
         exclude_nodes = [\"b\", \"c\", \"d\"]\n"
    ))?;
    if Feature::Spool.is_in(release) {
        node.amend_agent("[durability]\ncopies = 2\n")?;
    }
    Ok(())
}

/// Creates the tables and roles as the manual of that release says.
fn create(cluster: &Cluster, members @ [a, ..]: [&Node; 3], release: &str) -> Result<()> {
    if Feature::SchemaChanges.is_in(release) {
        a.application_sql(SCHEMA)?;
        a.sql(ROLES)?;
        cluster.await_schema_on(a, &members)?;
    } else {
        for node in members {
            node.sql("create role app login; alter database shop owner to app")?;
            node.application_sql(SCHEMA)?;
            node.sql(ROLES)?;
            node.order(&["sequences", "fix"])?;
        }
    }
    let mut expected = vec!["blocker", "prices", "sales", "tags", "taxes"];
    expected.extend(Feature::KeylessChanges.is_in(release).then_some("versions"));
    let expected: Vec<_> = expected.iter().map(|it| format!("public.{it}")).collect();
    cluster.eventually(seconds(30), "the shop is replicated", |_| {
        for node in members {
            let tables = node.status()?.tables.replicated;
            ensure!(tables == expected, "{tables:?}");
        }
        Ok(())
    })?;
    a.application_sql(
        "select lo_from_bytea(4711, 'old logo');
         insert into public.taxes values ('DE', 19), ('FR', 20);
         insert into public.prices values (1, 100), (2, 200)",
    )?;
    await_answer(cluster, &members, PRICES, "100 200")
}

/// `a` and `b` change one price at once, and insert tags with one name. `b` is later.
fn collide(cluster: &Cluster, members @ [a, b, _]: [&Node; 3], release: &str) -> Result<()> {
    let has_incidents = Feature::Incidents.is_in(release);
    cluster.net.isolate("a")?;
    for (id, node) in [(1, a), (2, b)] {
        let mut writes = format!(
            "set synchronous_commit = local; update public.prices set cents = 100 + {id} where id = 1;"
        );
        if has_incidents {
            writes += &format!("insert into public.tags values ({id}, 'sale')");
        }
        node.application_sql(&writes)?;
    }
    // A relay would omit the older change, which has lost there already.
    cluster.net.reconnect("a", "b")?;
    let conflicts = "select count(*) from pgaa.conflict_history where object_name = 'prices'";
    cluster.eventually(seconds(120), "the conflict is stored", |_| {
        ensure!(b.sql(conflicts)? != "0", "no conflict");
        Ok(())
    })?;
    cluster.net.heal()?;
    await_answer(cluster, &members, PRICES, "102 200")?;
    if has_incidents {
        await_answer(cluster, &members, TAGS, "2|sale")?;
        cluster.eventually(seconds(60), "the incident is stored", |_| {
            members
                .into_iter()
                .try_for_each(|it| incident(it).map(drop))
        })?;
    }
    Ok(())
}

/// The number of the incident that has the tag of `a`.
fn incident(node: &Node) -> Result<String> {
    let id = node.sql("select id from pgaa.incident where kind = 'removed' and key = '{1}'")?;
    ensure!(!id.is_empty(), "{} has no incident", node.name());
    Ok(id)
}

/// Commits a few sales, without waiting for copies.
pub fn sell(node: &Node) -> Result<()> {
    let script = node.file("sell.pgbench");
    server_file(&script, SALE.1, 0o644)?;
    let mut pgbench = node.application(node, "pgbench");
    pgbench.env("PGOPTIONS", "-c synchronous_commit=local");
    run(pgbench.args(["-n", "-t", "10", "-f"]).arg(script)).map(drop)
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

/// Waits until every node has exactly the sales that these nodes have committed.
pub fn await_sales(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    let lines = |text: String| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
    cluster
        .eventually(seconds(60), "all nodes have all sales", |_| {
            let mut committed = BTreeSet::new();
            for node in nodes {
                let own = lines(node.sql("select id, receipt, true from harness.committed")?);
                ensure!(!own.is_empty(), "{} has sold nothing", node.name());
                committed.extend(own);
            }
            for node in nodes {
                let found = node.application_sql("select id, receipt, paid from public.sales")?;
                let wrong = lines(found).symmetric_difference(&committed).count();
                ensure!(wrong == 0, "{wrong} sales are wrong on {}", node.name());
            }
            Ok(())
        })
        .map(drop)
}

impl Shop {
    /// Has its release this feature?
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.release)
    }

    /// After the upgrade: decides the incident, changes the schema and all kinds of data, and adds a node with the old token.
    pub fn change_and_grow(&self, cluster: &Cluster) -> Result<()> {
        let [a, b, c, d] = cluster.each()?;
        let members = [a, b, c];
        let listed = b.order(&["conflict", "list"])?;
        ensure!(listed.contains("prices"), "{listed}");
        if self.has(Feature::Incidents) {
            c.order(&["conflict", "restore", &incident(c)?, "--value", "name=old"])?;
        }
        await_health(cluster, &members)?;
        if !self.has(Feature::LargeObjects) {
            ensure!(a.sql("select pgaa.send_large_objects()")? == "1");
        }
        b.application_sql(
            "alter table public.sales add currency text not null default 'EUR';
             alter table public.sales alter id type bigint;
             alter sequence public.sales_id_seq as bigint;
             insert into public.versions values (2)",
        )?;
        c.application_sql(
            "update public.versions set number = 3 where number = 1; select lo_from_bytea(4712, 'new logo')",
        )?;
        let mut config = cluster.config(3);
        config.token.clone_from(&self.token);
        d.configure_agent(&config)?;
        amend_settings(d, a, self.release)?;
        if self.release == super::FIRST_RELEASE {
            // The changelog's step: the token of its user-data only fills a vacancy.
            a.order(&["config", "set", "cluster.wanted_nodes=4"])?;
        }
        cluster.boot(&[d])?;
        cluster.await_assembly(seconds(180)).map(drop)
    }

    /// The release's backup restores to a moment before the upgrade, and can be compared with the mesh.
    pub fn restore_backup(&self, owner: &Node) -> Result<()> {
        let at = ["--target-time", &self.backed_up_at, "-o", "json"];
        let to = owner.file("restored").display().to_string();
        let restored = backup(owner, &[["restore", "--to", &to].as_slice(), &at].concat())?;
        ensure!(restored.status.success(), "{restored:?}");
        let copy: serde_json::Value = serde_json::from_slice(&restored.stdout)?;
        let socket = copy["socket_directory"].as_str();
        let prices = sql_at(socket.with_context(|| copy.to_string())?.as_ref(), PRICES);
        let removed = backup(owner, &["remove-copy", &to])?;
        ensure!(removed.status.success(), "{removed:?}");
        ensure!(prices? == "102\n200", "the backup has other prices");
        let compared = backup(owner, &[["diff", "prices"].as_slice(), &at].concat())?;
        let report: serde_json::Value =
            serde_json::from_slice(&compared.stdout).with_context(|| format!("{compared:?}"))?;
        ensure!(report["tables"][0]["changed"] == 1, "{report}");
        Ok(())
    }

    /// All four nodes have the right data, and the schema `pgaa` of the upgraded ones is that of the new one.
    pub fn is_whole(&self, cluster: &Cluster) -> Result<()> {
        let all @ [a, b, c, d] = cluster.each()?;
        await_sales(cluster, &all)?;
        let mut answers = vec![
            ("select distinct currency from public.sales", "EUR"),
            (PRICES, "102 201"),
            ("select number from public.versions order by 1", "2 3"),
            (
                "select encode(lo_get(oid), 'escape') from pg_largeobject_metadata order by oid",
                "old logo new logo",
            ),
        ];
        if self.has(Feature::Incidents) {
            answers.push((TAGS, "1|old 2|sale"));
        }
        if self.has(Feature::MeshSettings) {
            answers.push(("show work_mem", "7MB"));
        }
        for (query, expected) in answers {
            await_answer(cluster, &all, query, expected)?;
        }
        all.into_iter().try_for_each(admits_clerk)?;
        await_health(cluster, &all)?;
        let verified = a.ask_within(120, &["verify", "prices", "sales", "taxes"])?;
        ensure!(verified.status.success(), "{verified:?}");
        [a, b, c].iter().try_for_each(|it| has_schema_of(it, d))
    }
}

/// The role has its password, its setting, and the privilege of its group.
fn admits_clerk(node: &Node) -> Result<()> {
    let ask = |password: &str| {
        let query = "select current_setting('lock_timeout'), count(*) from public.prices";
        let mut psql = node.application(node, "psql");
        psql.env("PGPASSWORD", password);
        run(psql.args(["-XqAt", "-h", "127.0.0.1", "-U", "clerk", "-c", query]))
    };
    ensure!(ask("till 7")?.trim() == "7s|2", "{}", node.name());
    ensure!(ask("till 8").is_err(), "{} takes any password", node.name());
    Ok(())
}
