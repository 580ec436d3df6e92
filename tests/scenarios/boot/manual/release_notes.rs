//! The release notes' steps for a mesh of 0.5.0 in which two sites write.

use super::page::{Section, follow};
use super::production::{fetch, reboot_under_load, start_tenant, through};
use super::{MESH_MAX, PASSWORD, application, await_no_problems};
use crate::booted::examples::add_balancer;
use crate::image::package;
use crate::machine::Machine;
use crate::seconds;
use crate::yard::{VERSION, Yard, play_with};
use anyhow::{Context, Result, ensure};
use pgaa_harness::command::{clean, run};
use pgaa_harness::release;
use pgaa_harness::tenants::{self, Tenant};
use std::fs;

const RELEASE: &str = "d4a53dc";
const SITES: [&str; 2] = ["fra", "ams"];

/// The options of that release's production.md, without the package's URL and the backups.
const RENDER: &str = "cloud-init render --name shop --bootstrap-expect 3 --seeds 10.77.0.11,10.77.0.12,10.77.0.13 \
    --site-file fra=fra --site-file ams=ams --witness-site par --witness-file par \
    --owner shop --owner-password-file password --clients 10.77.0.0/24 \
    --set network.probes=0.0.0.0:7434 --set network.http=0.0.0.0:7433 --set slots.reserve_percent=2";

/// Boots two servers, a witness and two load balancers, all from what the release has printed.
fn boot_release(yard: &mut Yard) -> Result<()> {
    let (released, laptop) = (release::built(RELEASE)?, yard.directory().join("laptop"));
    fs::create_dir(&laptop)?;
    fs::write(laptop.join("password"), PASSWORD)?;
    run(clean(released.join("pgaa-agent"))
        .args(RENDER.split_whitespace())
        .current_dir(&laptop))?;
    yard.use_package(&released.join("pgaa-agent.deb"))?;
    for site in ["fra", "ams", "par"] {
        yard.add_with(&fs::read_to_string(laptop.join(site))?)?;
    }
    yard.switch_on()?;
    let [fra, ams, _] = yard.each()?;
    yard.await_mesh(MESH_MAX, &[fra, ams])?;
    // Each server hashes the first password with a salt of its own, and the old pooler keeps the hash that was printed.
    let hash = |it: &Machine| it.sql("select rolpassword from pg_authid where rolname = 'shop'");
    yard.eventually(seconds(60), "the owner has one password hash", || {
        ensure!(hash(fra)?.starts_with("SCRAM") && hash(fra)? == hash(ams)?);
        Ok(())
    })?;
    let printed = SITES.map(|site| fra.run("pgaa-agent", &["balancer", "--site", site]));
    printed
        .into_iter()
        .try_for_each(|it| add_balancer(yard, &(it? + "\n")))
}

fn await_local_writes(yard: &Yard, applications: &[Tenant; 2]) -> Result<()> {
    let writes_locally = |(it, server): (&Tenant, &Machine)| it.writes_on(server.address());
    yard.eventually(seconds(90), "each site writes on its own server", || {
        applications
            .iter()
            .zip(yard.machines())
            .try_for_each(writes_locally)
    })
    .map(drop)
}

/// Performs a step while both sites write as the owner, through the old load balancers. No commit that has returned may be lost.
fn under_load<T>(yard: &Yard, step: impl FnOnce() -> Result<T>) -> Result<()> {
    let [fra, ams, _, in_fra, in_ams] = yard.each()?;
    let applications = [
        start_tenant(yard, 0, in_fra, "shop")?,
        start_tenant(yard, 1, in_ams, "shop")?,
    ];
    await_local_writes(yard, &applications)?;
    step()?;
    await_local_writes(yard, &applications)?;
    for log in applications.map(Tenant::stop) {
        let log = log?;
        eprintln!("{log}: {:?}", log.errors);
        for server in [fra, ams] {
            let is_whole = || log.check(|query| application(server, query));
            yard.eventually(seconds(60), "the tenant's rows are right", is_whole)?;
        }
    }
    Ok(())
}

fn upgrade(yard: &Yard, [pause, install, resume, restart]: &[String; 4]) -> Result<()> {
    let [fra, ams, witness, in_fra, in_ams] = yard.each()?;
    yard.eventually(seconds(60), "the tables are created", || {
        through(in_fra, tenants::SCHEMA).map(drop)
    })?;
    yard.await_answer(&[fra, ams], "select count(*) from tenant", "2")?;
    let next = package(yard.directory(), VERSION)?;
    let name = next.file_name().context("the package has no name")?;
    for (machine, proxy) in [(fra, Some(in_fra)), (ams, Some(in_ams)), (witness, None)] {
        machine.put(&next, &format!("root/{}", name.display()))?;
        under_load(yard, || {
            proxy.map(|it| follow(it, pause)).transpose()?;
            follow(machine, install)?;
            proxy.map(|it| follow(it, resume)).transpose()
        })?;
    }
    under_load(yard, || follow(fra, restart))?;
    await_no_problems(yard, &[fra, ams])
}

#[test]
fn two_sites_upgrade_under_load_and_adopt_site_roles() -> Result<()> {
    let password = PASSWORD.replace('\'', "''");
    let [steps @ .., balancers, roles] = Section::of("release-notes", "Upgrade from 0.5.0")?
        .with("one secret", &password)?
        .with("another secret", &password)?
        .with("0.6.0_amd64.deb", &format!("{VERSION}_*.deb"))?
        .commands::<6>()?;
    play_with(0, String::new(), |yard| {
        boot_release(yard)?;
        upgrade(yard, &steps)?;

        // Only fra gets a new load balancer.
        let printed = fetch(&yard.machines()[0], &balancers, "balancer-fra")?;
        add_balancer(yard, &printed)?;
        let [fra, ams, _, old_in_fra, in_ams, in_fra] = yard.each()?;
        old_in_fra.power_off()?;
        follow(fra, &roles)?;
        let users = fra.run("pgaa-agent", &["balancer", "userlist.txt"])?;
        let reload = "echo \"$1\" >/etc/pgbouncer/userlist.txt; systemctl reload pgbouncer";
        in_ams.run("sh", &["-euc", reload, "reload", &users])?;
        yard.eventually(seconds(30), "the new pooler knows the roles", || {
            let url = "postgresql://shop_fra@127.0.0.1:6432/shop?sslmode=require";
            let password = format!("PGPASSWORD={PASSWORD}");
            in_fra
                .run("env", &[&password, "psql", url, "-c", "select"])
                .map(drop)
        })?;

        let write = "set role shop_fra; update tenant set id = id where id = 0";
        fra.sql(write)?;
        ensure!(ams.sql(write).is_err(), "both sites write as shop_fra");
        reboot_under_load(yard, [fra, ams], [in_fra, in_ams])
    })
}
