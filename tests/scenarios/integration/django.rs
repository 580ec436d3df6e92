//! Django migrates on a node as an ordinary role, as it does on a server of its own.

use crate::verify::verify;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, anyhow, ensure};
use pgaa_core::verify::ComparisonResult;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{clean, run};
use pgaa_harness::node::{APPLICATION, DATABASE, Node};
use pgaa_harness::scenario::play;
use std::path::Path;
use std::thread;

/// Where `.ci/python-packages` puts Django.
const PYTHON: &str = "/var/cache/pgaa-tests/django/bin/python";

#[test]
fn django_migrates_on_any_node_while_others_write() -> Result<()> {
    play(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        django(cluster, a, &["migrate", "--verbosity=0", "shop", "0001"])?;
        cluster.await_schema(a)?;
        b.application_sql(
            "insert into shop_customer (name, mail, phone)
                 select 'n' || i, i || '@example.org', '' from generate_series(1, 50) as i",
        )?;
        cluster.eventually(seconds(20), "the customers are on a", |_| {
            let found = a.application_sql("select count(*) from shop_customer")?;
            ensure!(found == "50", "{found}");
            Ok(())
        })?;
        // The upgrade runs elsewhere, by what has arrived there of the first migration.
        let changes = "do $$ begin for i in 1..400 loop
                update shop_customer set name = 'n' || i where id % 50 = i % 50;
                commit; perform pg_sleep(0.005);
            end loop; end $$";
        thread::scope(|scope| {
            let writer = scope.spawn(|| a.application_sql(changes));
            django(cluster, c, &["migrate", "--verbosity=0"])?;
            writer.join().map_err(|_| anyhow!("the writer panicked"))?
        })?;
        cluster.await_schema(c)?;
        a.application_sql("update shop_customer set name = 'Ada Lovelace' where id % 50 = 7")?;
        cluster.eventually(seconds(60), "all nodes are equal", |cluster| {
            cluster.assembled()?;
            let report = verify(b, &[])?;
            ensure!(report.finding() == ComparisonResult::Equal, "{report:?}");
            for node in cluster.nodes() {
                let found =
                    node.application_sql("select count(*), min(name) from shop_customer")?;
                ensure!(found == "50|Ada Lovelace", "{}: {found}", node.name());
                // The other rows have the name that the writer's last 50 rounds gave them.
                let found = node.application_sql(
                    "select count(*), to_regclass('shop_bill') is null from shop_customer
                      where name <> case id % 50 when 7 then 'Ada Lovelace' else 'n' || (351 + (id + 49) % 50) end",
                )?;
                ensure!(found == "0|t", "{}: {found}", node.name());
            }
            Ok(())
        })?;
        Ok(())
    })
}

/// `manage.py <arguments>` of the shop in `tests/django`, on this node. It runs as whoever runs the
/// tests: the account of the servers may not reach the checkout.
fn django(cluster: &Cluster, node: &Node, arguments: &[&str]) -> Result<String> {
    ensure!(
        Path::new(PYTHON).exists(),
        "Django is missing; `make packages` installs what the tests need"
    );
    let namespace = cluster.net.namespace(node.name());
    let mut command = clean("ip");
    command.args(["netns", "exec", &namespace, "setpriv", "--pdeathsig=KILL"]);
    command
        .args([
            PYTHON,
            concat!(env!("CARGO_MANIFEST_DIR"), "/../django/manage.py"),
        ])
        .args(arguments)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("PGHOST", node.address().to_string())
        .env("PGUSER", APPLICATION)
        .env("PGDATABASE", DATABASE);
    run(&mut command)
}
