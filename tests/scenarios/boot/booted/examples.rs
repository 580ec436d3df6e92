//! What we ship and document works as it is: only addresses are replaced.

use super::is_sound;
use crate::image::script;
use crate::machine::Machine;
use crate::seconds;
use crate::yard::{Yard, play_with};
use anyhow::{Context, Result, ensure};
use pgaa_harness::balancer::Pooler;
use pgaa_harness::cluster::built_agent;
use pgaa_harness::command::{clean, run};
use serde_json::{Value, json};
use std::fs;
use std::io::Write;

const NODES: [&str; 3] = ["10.77.0.11", "10.77.0.12", "10.77.0.13"];
const CLIENT: &str = "10.77.0.14";
const PASSWORD: &str = "it's%20a:secret";
const PASSWORD_IN_URL: &str = "it%27s%2520a%3Asecret";
const NOTHING: &str = "#cloud-config\n{}\n";

/// One of each kind of table for which the mesh adds something to the catalogs.
const SCHEMA: &str = "create table orders (id serial primary key, node inet, negated int generated always as (-id) stored,
        place int unique deferrable);
    create table notes (body text)";
const ORDER: &str = "insert into orders (node) values (inet_server_addr()) returning node";

fn psql(client: &Machine, url: &str, statements: &str) -> Result<String> {
    client.run(
        "psql",
        &["-XqAt", "-v", "ON_ERROR_STOP=1", url, "-c", statements],
    )
}

#[test]
fn terraform_boots_two_sites_and_an_application_connects() -> Result<()> {
    let variables = json!({
        "regions": ["fra", "ams"], "snapshot_id": "baked", "ssh_from": [], "clients_from": [format!("{CLIENT}/32")],
    });
    let applied = script(
        ".ci/terraform/apply",
        &[&variables.to_string(), &NODES.join(",")],
    )?;
    let applied: Value = serde_json::from_str(&applied)?;
    play_with(0, String::new(), |yard| {
        for user_data in applied["user_data"].as_array().context("no machines")? {
            yard.add_with(user_data.as_str().context("no user-data")?)?;
        }
        yard.add_bare(NOTHING)?;
        yard.switch_on()?;
        let [a, b, c, client] = yard.each()?;
        yard.await_mesh(seconds(120), &[a, b, c])?;
        let mut sites: Vec<String> = a
            .status()?
            .members
            .into_iter()
            .map(|it| it.name + " " + &it.site)
            .collect();
        sites.sort();
        ensure!(sites == ["a fra", "b ams", "c fra"], "{sites:?}");
        let url = applied["connection_string"]
            .as_str()
            .context("no connection string")?;
        psql(client, url, SCHEMA)?;
        ensure!(psql(client, url, ORDER)? == NODES[0]);
        ensure!(
            psql(
                client,
                url,
                "select rolsuper from pg_roles where rolname = user"
            )? == "f"
        );
        yard.await_answer(&[b, c], "select count(*) from orders", "1")?;
        a.cut_power()?;
        ensure!(psql(client, url, ORDER)? == NODES[1]);
        Ok(())
    })
}

#[test]
fn haproxy_and_pgbouncer_follow_the_home_across_reloads() -> Result<()> {
    play_with(3, rendered(3)?, |yard| {
        yard.switch_on()?;
        let nodes @ [a, ..] = yard.each::<3>()?;
        yard.await_mesh(seconds(120), &nodes)?;
        a.run(
            "pgaa-agent",
            &["config", "set", "network.probes=0.0.0.0:7434"],
        )?;
        yard.await_mesh(seconds(60), &nodes)?;
        add_balancer(yard, &a.run("pgaa-agent", &["balancer"])?)?;
        let [a, b, c, proxy] = yard.each()?;
        let nodes = [a, b, c];
        let [balanced, pooled] = [5432, 6432].map(|port| {
            format!("postgresql://shop:{PASSWORD_IN_URL}@{CLIENT}:{port}/shop?sslmode=require")
        });
        yard.eventually(seconds(30), "HAProxy leads to a node", || {
            psql(proxy, &balanced, SCHEMA).map(drop)
        })?;
        let home = psql(proxy, &pooled, ORDER)?;
        let not_root = "awk '/^Name/ { name = $2 } /^Uid/ && name == \"haproxy\" && $2 != 0' /proc/[0-9]*/status";
        let workers = proxy.shell(not_root)?;
        ensure!(!workers.is_empty(), "HAProxy serves as root");
        a_reload_admits_no_second_writer(proxy, &balanced, &home)?;
        let old = nodes[NODES
            .iter()
            .position(|it| *it == home)
            .context("no such node")?];
        old.cut_power()?;
        yard.eventually(seconds(60), "PgBouncer logs in to the next home", || {
            ensure!(psql(proxy, &pooled, ORDER)? != home);
            Ok(())
        })
        .map(drop)
    })
}

/// New connections reach only the home. Those of the old process, which checks no node any more, end.
fn a_reload_admits_no_second_writer(proxy: &Machine, url: &str, home: &str) -> Result<()> {
    let reached = proxy.shell(&format!(
        "psql -XqAt '{url}' -c 'select pg_sleep(20)' -c \"select 'outlived the reload'\" 2>/dev/null &
         sleep 1
         for reload in 1 2 3; do
             systemctl reload haproxy
             for each in 1 2 3 4 5 6; do psql -XqAt '{url}' -c 'select inet_server_addr()' & done
             sleep 1.5
         done
         wait"
    ))?;
    ensure!(
        reached.lines().eq([home; 18]),
        "the home is {home}:\n{reached}"
    );
    Ok(())
}

const PROXY_PACKAGES: [&str; 5] = [
    "haproxy",
    "pgbouncer",
    "postgresql-client",
    "python3-cryptography",
    "ssl-cert",
];

const RECENT_POOLER: &str = "usr/local/sbin/pgbouncer";
const POOLER_UNIT: &str = "etc/systemd/system/pgbouncer.service.d/recent.conf";
const RECENT_COMMAND: &str =
    "[Service]\nExecStart=\nExecStart=/usr/local/sbin/pgbouncer /etc/pgbouncer/pgbouncer.ini\n";

/// Boots one more machine, with a load balancer's user-data.
pub fn add_balancer(yard: &mut Yard, user_data: &str) -> Result<()> {
    yard.add_bare(user_data)?;
    boot_balancer(yard, yard.machines().len() - 1)
}

/// Boots that machine as a load balancer. Its packages come from a repository on its own disk. Its PgBouncer is that of Debian 13, which
/// the manual asks for.
pub fn boot_balancer(yard: &Yard, number: usize) -> Result<()> {
    let packages = script(".ci/image-packages", &PROXY_PACKAGES)?;
    let proxy = &yard.machines()[number];
    let mut index = String::new();
    for (number, entry) in fs::read_dir(packages)?.enumerate() {
        let path = entry?.path();
        proxy.place(&path, &format!("srv/packages/{number}.deb"))?;
        let control = run(clean("dpkg-deb").arg("--field").arg(&path))?;
        let (size, sum) = (
            fs::metadata(&path)?.len(),
            run(clean("sha256sum").arg(&path))?,
        );
        index +=
            &format!("{control}\nFilename: ./{number}.deb\nSize: {size}\nSHA256: {sum:.64}\n\n");
    }
    proxy.write("srv/packages/Packages", &index)?;
    proxy.write(
        "srv/packages/sources.list",
        "deb [trusted=yes] copy:/srv/packages ./\n",
    )?;
    let only_these =
        "Dir::Etc::SourceList \"/srv/packages/sources.list\"; Dir::Etc::SourceParts \"-\";\n";
    proxy.write("etc/apt/apt.conf.d/90-test", only_these)?;
    proxy.place(&Pooler::Recent.directory().join("pgbouncer"), RECENT_POOLER)?;
    proxy.write(POOLER_UNIT, RECENT_COMMAND)?;
    proxy.switch_on()?;
    yard.eventually(seconds(180), "the load balancer has booted", || {
        is_sound(proxy)
    })
    .map(drop)
}

/// Installs the load balancer on a running machine, as docs/load-balancer.md says. It pools transactions, with Debian 13's PgBouncer.
pub fn install_proxies(yard: &Yard, proxy: &Machine, node: &Machine) -> Result<()> {
    yard.eventually(seconds(60), "the proxy has booted", || is_sound(proxy))?;
    proxy.run("mkdir", &["/root/packages"])?;
    for entry in fs::read_dir(script(".ci/image-packages", &PROXY_PACKAGES)?)? {
        let entry = entry?;
        proxy.put(
            &entry.path(),
            &format!("root/packages/{}", entry.file_name().display()),
        )?;
    }
    proxy.shell("dpkg --force-unsafe-io --install /root/packages/*.deb")?;
    for (directory, name) in [
        ("haproxy", "haproxy.cfg"),
        ("pgbouncer", "userlist.txt"),
        ("pgbouncer", "hba.conf"),
        ("pgbouncer", "root.crt"),
        ("pgbouncer", "pgbouncer.ini"),
    ] {
        let (text, path) = (
            node.run("pgaa-agent", &["balancer", name])?,
            &format!("etc/{directory}/{name}"),
        );
        proxy.run(
            "sh",
            &["-c", "printf '%s\\n' \"$1\" >\"/$2\"", "write", &text, path],
        )?;
    }
    proxy.put(
        &Pooler::Recent.directory().join("pgbouncer"),
        "usr/sbin/pgbouncer.recent",
    )?;
    proxy
        .shell(
            "install /usr/sbin/pgbouncer.recent /usr/sbin/pgbouncer && sed -i -E 's/^;([^ ])/\\1/' /etc/pgbouncer/pgbouncer.ini &&
             systemctl reload haproxy && systemctl restart pgbouncer",
        )
        .map(drop)
}

/// User-data by `cloud-init render`, with the application's password.
pub fn rendered(nodes: usize) -> Result<String> {
    let mut password = tempfile::NamedTempFile::new()?;
    writeln!(password, "{PASSWORD}")?;
    let mut render = clean(built_agent()?);
    render.args([
        "cloud-init",
        "render",
        "--name=shop",
        "--owner=shop",
        "--clients=10.77.0.0/24",
        "--set=backup.repository=off",
    ]);
    render
        .arg(format!("--bootstrap-expect={nodes}"))
        .arg(format!("--seeds={}", NODES[..nodes].join(",")));
    let user_data = run(render.arg("--owner-password-file").arg(password.path()))? + "\n";
    ensure!(!user_data.contains(PASSWORD), "{user_data}");
    Ok(user_data)
}
