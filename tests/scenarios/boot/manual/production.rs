//! production.md, from top to bottom.

use super::page::{Section, follow};
use super::{Laptop, MESH_MAX, PASSWORD, await_no_problems, await_restorable};
use crate::booted::examples::add_balancer;
use crate::booted::is_sound;
use crate::image::package;
use crate::machine::Machine;
use crate::seconds;
use crate::volume::BlankVolume;
use crate::yard::{VERSION, Yard, play_with};
use anyhow::{Context, Result, ensure};
use pgaa_base::clock::Clocks;
use pgaa_harness::command::clean;
use pgaa_harness::process::Daemon;
use pgaa_harness::session::Entrance;
use pgaa_harness::tenants::{self, Tenant};
use std::fs;
use std::net::Ipv4Addr;

const SSH_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5 admin";

/// The page with a URL at which the tests' package is served, as long as the daemon lives.
pub(super) fn page_with_package(yard: &mut Yard, laptop: &Laptop) -> Result<(Section, Daemon)> {
    let served = yard.directory().join("served");
    fs::create_dir(&served)?;
    fs::rename(
        package(yard.directory(), VERSION)?,
        served.join("pgaa-agent.deb"),
    )?;
    fs::hard_link(
        served.join("pgaa-agent.deb"),
        laptop.directory.join("pgaa-agent.deb"),
    )?;
    fs::write(laptop.directory.join("ssh-keys"), SSH_KEY)?;
    let namespace = yard.plug("web", Ipv4Addr::new(10, 77, 0, 80))?;
    let mut server = clean("ip");
    server.args(["netns", "exec", &namespace, "setpriv", "--pdeathsig=KILL"]);
    server
        .args(["python3", "-m", "http.server", "80", "--directory"])
        .arg(&served);
    let server = Daemon::spawn(
        "the package's server",
        &mut server,
        &yard.directory().join("web.log"),
    )?;
    let page = Section::page("production")?.with("https://example.org/", "http://10.77.0.80/")?;
    Ok((page, server))
}

/// Runs a block that reaches a node by ssh on that node, and returns a file that it has written.
pub(super) fn fetch(node: &Machine, block: &str, file: &str) -> Result<String> {
    follow(node, &format!("ssh() {{ \"${{@:3}}\"; }}\n{block}"))?;
    Ok(node.run("cat", &[&format!("/root/{file}")])? + "\n")
}

fn await_installation(yard: &Yard, among: &[&Machine]) -> Result<()> {
    let all_sound = || among.iter().try_for_each(|it| is_sound(it));
    yard.eventually(
        MESH_MAX * 2,
        "the machines have installed the package",
        all_sound,
    )
    .map(drop)
}

fn practise_failover(yard: &Yard, all: [&Machine; 3], proxy: &Machine, write: &str) -> Result<()> {
    let writer = || {
        let answer = follow(proxy, &format!("export PGPASSWORD=\"{PASSWORD}\"\n{write}"))?;
        (0..3)
            .find(|number| answer.contains(&format!("10.77.0.1{}", number + 1)))
            .with_context(|| format!("no node has written: {answer}"))
    };
    let home = writer()?;
    all[home].cut_power()?;
    yard.eventually(seconds(60), "another node writes", || {
        ensure!(writer()? != home, "the old home has answered");
        Ok(())
    })?;
    all[home].switch_on()?;
    yard.await_mesh(MESH_MAX, &all).map(drop)
}

#[test]
fn one_page_leads_from_empty_machines_to_a_drill() -> Result<()> {
    play_with(0, String::new(), |yard| {
        let laptop = Laptop::new(yard)?;
        let (page, _server) = page_with_package(yard, &laptop)?;
        let [
            render,
            wait,
            balancer,
            write,
            write_again,
            prometheus,
            doctor,
            render_drill,
            check_drill,
            current,
            _,
            _,
        ] = page.commands()?;
        let user_data = laptop.user_data(&render)?;
        (0..3).try_for_each(|_| yard.add_stock(&user_data).map(drop))?;
        yard.switch_on()?;
        let all @ [a, ..] = yard.each::<3>()?;
        await_installation(yard, &all)?;
        yard.await_mesh(MESH_MAX, &all)?;
        follow(a, &wait)?;
        ensure!(
            a.shell("cat /home/*/.ssh/authorized_keys")?
                .contains(SSH_KEY)
        );

        add_balancer(yard, &fetch(a, &balancer, "balancer-user-data")?)?;
        let [a, b, c, proxy] = yard.each()?;
        let write = format!("export PGPASSWORD=\"{PASSWORD}\"\n{write}");
        yard.eventually(seconds(60), "PgBouncer leads to the home", || {
            follow(proxy, &write).map(drop)
        })?;
        yard.await_answer(&[a, b, c], "table hello", "1")?;
        practise_failover(yard, [a, b, c], proxy, &write_again)?;
        await_restorable(yard, a)?;
        await_no_problems(yard, &[a, b, c])?;

        let scrape = "import json, sys, urllib.request, yaml\n\
            url = yaml.safe_load(sys.argv[1])['scrape_configs'][0]['http_sd_configs'][0]['url']\n\
            targets = json.load(urllib.request.urlopen(url.replace('10.77.0.10', '127.0.0.1')))[0]['targets']\n\
            print(sum(b'pgaa_health' in urllib.request.urlopen(f'http://{it}/metrics').read() for it in targets))";
        ensure!(
            proxy.run(
                "python3",
                &["-c", scrape, &fetch(a, &prometheus, "prometheus.yml")?]
            )? == "3"
        );
        // The machines have no time source, which is a warning.
        let checkup = follow(a, &format!("{} || test $? = 1", doctor.trim()))?;
        for check in ["nodes", "backups", "monitoring"] {
            ensure!(
                checkup.contains(&format!("ok        {check}:")),
                "{checkup}"
            );
        }
        let printed = fetch(b, &current, "user-data")?;
        let missing: Vec<&str> = user_data
            .lines()
            .filter(|it| !printed.contains(it))
            .collect();
        ensure!(missing.is_empty(), "{missing:?} are not in {printed}");

        let volume = BlankVolume::create(&yard.directory().join("volume"))?;
        let options = format!("--drill --data-volume {}", volume.device);
        laptop.follow(&render_drill.replace("--drill", &options))?;
        let drill = yard.add_stock(&laptop.read("drill-user-data")?)?;
        drill.attach(&volume.device);
        drill.switch_on()?;
        let drill = &yard.machines()[4];
        await_installation(yard, &[drill])?;
        yard.await_mesh(MESH_MAX, &[drill])?;
        let rows = follow(drill, &check_drill)?;
        let lines: Vec<&str> = rows.trim().lines().map(str::trim).collect();
        ensure!(lines.ends_with(&["1", "(1 row)"]), "{rows:?}");
        await_no_problems(yard, &[drill])?;
        let source = drill.shell("findmnt -no SOURCE --target /var/lib/postgresql/*/main/base")?;
        ensure!(source == volume.device, "the database is on {source}");
        Ok(())
    })
}

/// Runs a statement through a site's PgBouncer.
pub(super) fn through(proxy: &Machine, statement: &str) -> Result<String> {
    let url = "postgresql://shop@127.0.0.1:6432/shop?sslmode=require";
    proxy.run(
        "env",
        &[
            &format!("PGPASSWORD={PASSWORD}"),
            "psql",
            "-XqAt",
            url,
            "-c",
            statement,
        ],
    )
}

/// Waits until the applications of a site write on this node, and stores a note there.
fn write_on(yard: &Yard, proxy: &Machine, host: u8, note: &str) -> Result<()> {
    let insert = format!(
        "insert into note select '{note}' where inet_server_addr() = '10.77.0.{host}' \
         on conflict (text) do update set text = excluded.text returning text"
    );
    yard.eventually(
        seconds(90),
        &format!("{note} is written on node {host}"),
        || {
            ensure!(
                through(proxy, &insert)? == note,
                "another node has answered"
            );
            Ok(())
        },
    )
    .map(drop)
}

/// Starts a site's application, which reads, modifies and writes its own rows through PgBouncer.
pub(super) fn start_tenant(
    yard: &Yard,
    site: usize,
    proxy: &Machine,
    role: &str,
) -> Result<Tenant> {
    let entrance = pooler_entrance(yard, proxy, role)?;
    Ok(Tenant::start_with_jobs(site, entrance, Clocks::start()))
}

pub(super) fn pooler_entrance(yard: &Yard, proxy: &Machine, role: &str) -> Result<Entrance> {
    // These clients have no TLS, which PgBouncer requires over TCP.
    let mut login = tokio_postgres::Config::new();
    login
        .user(role)
        .password(super::password_of(role))
        .host_path(proxy.path("/run/postgresql")?)
        .dbname("shop");
    Ok(Entrance {
        namespace: yard.network().namespace(proxy.name()),
        address: (Ipv4Addr::LOCALHOST, 6432).into(),
        login,
    })
}

/// Reboots each server while both sites' applications write as their site's role.
pub(super) fn reboot_under_load(
    yard: &Yard,
    servers: [&Machine; 2],
    proxies: [&Machine; 2],
) -> Result<()> {
    let applications = [
        start_tenant(yard, 0, proxies[0], "shop_fra")?,
        start_tenant(yard, 1, proxies[1], "shop_ams")?,
    ];
    let await_on = |site: usize, server: usize| {
        let address = Ipv4Addr::new(10, 77, 0, [11, 12][server]);
        let what = format!("the applications of site {site} write on {address}");
        yard.eventually(seconds(90), &what, || applications[site].writes_on(address))
    };
    for site in [0, 1] {
        await_on(site, site)?;
        servers[site].power_off()?;
        await_on(site, 1 - site)?;
        servers[site].switch_on()?;
        yard.await_mesh(MESH_MAX, &servers)?;
        await_on(site, site)?;
    }
    for application in applications {
        let log = application.stop()?;
        eprintln!("{log}");
        ensure!(log.errors.is_empty(), "these failed: {:?}", log.errors);
        for server in servers {
            let is_whole = || log.check(|query| super::application(server, query));
            yard.eventually(seconds(60), "the tenant's rows are right", is_whole)?;
        }
    }
    await_no_problems(yard, &servers)
}

#[test]
fn two_sites_write_through_a_partition_and_the_loss_of_one() -> Result<()> {
    const NOTES: &str = "select string_agg(text, ' ' order by text) from note";
    play_with(0, String::new(), |yard| {
        let laptop = Laptop::new(yard)?;
        let (page, _server) = page_with_package(yard, &laptop)?;
        let page = page.with("replace_after_s=300", "replace_after_s=10")?;
        let [.., render, balancers] = page.commands::<12>()?;
        laptop.follow(&render)?;
        for site in ["fra", "ams", "par"] {
            yard.add_bare(&laptop.read(&format!("user-data-{site}"))?)?
                .switch_on()?;
        }
        let all @ [fra, ams, _] = yard.each::<3>()?;
        await_installation(yard, &all)?;
        yard.await_mesh(MESH_MAX, &[fra, ams])?;
        await_no_problems(yard, &[fra, ams])?;
        let user_data = ["fra", "ams"].map(|it| fetch(fra, &balancers, &format!("balancer-{it}")));
        user_data
            .into_iter()
            .try_for_each(|it| add_balancer(yard, &it?))?;

        let [fra, ams, _, in_fra, in_ams] = yard.each()?;
        yard.eventually(seconds(60), "the table is created", || {
            through(
                in_fra,
                "create table if not exists note (text text primary key)",
            )
            .map(drop)
        })?;
        write_on(yard, in_fra, 11, "1fra")?;
        write_on(yard, in_ams, 12, "1ams")?;
        yard.await_answer(&[fra, ams], NOTES, "1ams 1fra")?;

        through(in_fra, tenants::SCHEMA)?;
        yard.await_answer(&[fra, ams], "select count(*) from tenant", "2")?;
        reboot_under_load(yard, [fra, ams], [in_fra, in_ams])?;

        // A new machine would replace a member that is cut off, but none arrives.
        yard.network().partition(&[&["a", "c", "d"], &["b", "e"]])?;
        for node in [fra, ams] {
            yard.eventually(seconds(60), "the partition is noticed", || {
                let findings = node.status()?.findings;
                findings
                    .iter()
                    .find(|it| it.code == "peer_unreachable")
                    .map(drop)
                    .context("not yet")
            })?;
        }
        write_on(yard, in_fra, 11, "2fra")?;
        // The owner has no home, so it still writes in the site that is cut off.
        write_on(yard, in_ams, 12, "2ams")?;
        let as_ams = "set role shop_ams; update tenant set id = id where id = 1";
        let superuser = |node: &Machine| {
            node.shell(&format!(
                "cd / && runuser -u postgres -- psql shop -c '{as_ams}'"
            ))
        };
        yard.eventually(seconds(60), "fra stands in", || superuser(fra).map(drop))?;
        ensure!(
            superuser(ams).is_err(),
            "both sites take the writes of shop_ams"
        );
        yard.network().heal()?;
        yard.await_mesh(MESH_MAX, &[fra, ams])?;
        yard.await_answer(&[fra, ams], NOTES, "1ams 1fra 2ams 2fra")?;

        fra.cut_power()?;
        write_on(yard, in_ams, 12, "3ams")?;
        write_on(yard, in_fra, 12, "3fra")?;
        yard.replace_bare(0, &laptop.read("user-data-fra")?)?
            .switch_on()?;
        let [fra, ams, _, in_fra, _] = yard.each()?;
        await_installation(yard, &[fra])?;
        yard.await_mesh(MESH_MAX, &[fra, ams])?;
        write_on(yard, in_fra, 11, "4fra")?;
        yard.await_answer(&[fra, ams], NOTES, "1ams 1fra 2ams 2fra 3ams 3fra 4fra")
            .map(drop)
    })
}
