//! The manual's two upgrades, of a mesh in which two sites write.

use super::page::{Section, follow};
use super::production::{pooler_entrance, reboot_under_load, start_tenant, through};
use super::{MESH_MAX, PASSWORD, application, await_no_problems, password_of};
use crate::booted::examples::{add_balancer, boot_balancer};
use crate::image::package;
use crate::machine::Machine;
use crate::seconds;
use crate::yard::{VERSION, Yard, play_with};
use anyhow::{Context, Result, ensure};
use pgaa_harness::command::{clean, run};
use pgaa_harness::contention;
use pgaa_harness::release;
use pgaa_harness::tenants::{self, Tenant};
use pgaa_postgres::newest_migration;
use std::fs;

/// 0.5.0, which can't run beside this version.
const OUTDATED: &str = "d4a53dc";
const SITES: [&str; 2] = ["fra", "ams"];

/// The options of production.md, without the package's URL and the backups. The sites have no roles yet.
const RENDER: &str = "cloud-init render --name shop --bootstrap-expect 3 --seeds 10.77.0.11,10.77.0.12,10.77.0.13 \
    --site-file fra=fra --site-file ams=ams --witness-site par --witness-file par \
    --owner shop --owner-password-file password --clients 10.77.0.0/24 \
    --set network.probes=0.0.0.0:7434 --set network.http=0.0.0.0:7433 --set slots.reserve_percent=2 \
    --set writes.mode=any";

/// Boots two servers and a witness from what the release has printed, and gives each the current package.
fn boot_release(yard: &mut Yard, release: &str) -> Result<()> {
    let (released, laptop) = (release::built(release)?, yard.directory().join("laptop"));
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
    let next = package(yard.directory(), VERSION)?;
    let name = next.file_name().context("the package has no name")?;
    let put = |it: &Machine| it.put(&next, &format!("root/{}", name.display()));
    yard.machines().iter().try_for_each(put)
}

fn print_balancer(yard: &Yard, site: &str) -> Result<String> {
    Ok(yard.machines()[0].run("pgaa-agent", &["balancer", "--site", site])? + "\n")
}

/// The load balancers boot again, from what the upgraded mesh prints.
fn replace_balancers(yard: &mut Yard) -> Result<()> {
    for (number, site) in (3..).zip(SITES) {
        yard.replace_bare(number, &print_balancer(yard, site)?)?;
        boot_balancer(yard, number)?;
    }
    under_load(yard, || Ok(()))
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

/// Performs a step while both sites write as the owner, through the release's load balancers. No commit that has returned may be lost.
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

/// Both servers have this version's module and schema, and report no problem.
fn is_upgraded(yard: &Yard, servers: &[&Machine]) -> Result<()> {
    let module = include_str!("../../../../agent/module/VERSION").trim();
    yard.await_answer(servers, "show pgaa.module_version", module)?;
    let format = newest_migration().to_string();
    yard.await_answer(servers, "select max(number) from pgaa.migration", &format)?;
    await_no_problems(yard, servers)
}

#[test]
fn two_sites_of_the_newest_release_upgrade_under_load_and_adopt_site_roles() -> Result<()> {
    let [install, restart] = Section::of("release-notes", "Upgrade from 0.6.0")?
        .with("0.7.0_amd64.deb", &format!("{VERSION}_*.deb"))?
        .commands()?;
    play_with(0, String::new(), |yard| {
        boot_release(yard, release::newest()?)?;
        for site in SITES {
            add_balancer(yard, &print_balancer(yard, site)?)?;
        }
        let [fra, ams, witness, in_fra, _] = yard.each()?;
        yard.eventually(seconds(60), "the tables are created", || {
            through(in_fra, tenants::SCHEMA).map(drop)
        })?;
        through(in_fra, contention::SCHEMA)?;
        yard.await_answer(
            &[fra, ams],
            "select count(*), (select count(*) from ticket) from tenant",
            "2|0",
        )?;
        for machine in [fra, ams, witness] {
            under_load(yard, || follow(machine, &install))?;
        }
        under_load(yard, || follow(fra, &restart))?;
        is_upgraded(yard, &[fra, ams])?;
        replace_balancers(yard)?;
        passes_the_judge_of_the_locks(yard, &restart)?;
        adopt_site_roles(yard)?;
        let [fra, ams, _, in_fra, in_ams] = yard.each()?;
        reboot_under_load(yard, [fra, ams], [in_fra, in_ams])
    })
}

/// Both sites share the rows of tables that the release has created. Each round has another event, and must end without a conflict.
fn passes_the_judge_of_the_locks(yard: &Yard, restart: &str) -> Result<()> {
    let [fra, ams, _, in_fra, in_ams] = yard.each()?;
    let entrances = [
        pooler_entrance(yard, in_fra, "shop")?,
        pooler_entrance(yard, in_ams, "shop")?,
    ];
    let end_lock_worker = "select pg_terminate_backend(pid) from pg_stat_activity where backend_type = 'pgaa lock worker'";
    let events: [&dyn Fn() -> Result<String>; _] = [
        &|| Ok(String::new()),
        &|| ams.sql(end_lock_worker),
        &|| application(ams, "alter table wallet add note text"),
        &|| fra.run("systemctl", &["restart", "pgaa-agent"]),
        &|| follow(fra, restart),
    ];
    for (seed, event) in (0..).zip(events) {
        application(fra, contention::ROWS)?;
        yard.await_answer(
            &[fra, ams],
            "select count(*), (select count(*) from entry) from task",
            "3000|0",
        )?;
        let commits = contention::with_clients(&entrances, seed, |_| event().map(drop))?;
        eprintln!("round {seed}: commits {commits:?}");
        follow(fra, "pgaa-agent wait --for=converged")?;
        yard.await_answer(&[fra, ams], contention::ERRORS, "0|0|0|0|0")?;
        yard.await_answer(
            &[fra, ams],
            "select count(*) from pgaa.conflict_history",
            "0",
        )?;
    }
    await_no_problems(yard, &[fra, ams])
}

/// The load balancers follow by themselves.
fn adopt_site_roles(yard: &Yard) -> Result<()> {
    let [fra, ams, _, in_fra, in_ams] = yard.each()?;
    for site in SITES {
        let password = password_of(&format!("shop_{site}")).replace('\'', "''");
        fra.sql(&format!(
            "create role shop_{site} login password '{password}' in role shop"
        ))?;
    }
    let page = Section::page("site-homes")?;
    follow(
        fra,
        page.options("pgaa-agent config set writes.site_roles.fra=")?,
    )?;
    for (site, proxy) in SITES.into_iter().zip([in_fra, in_ams]) {
        yard.eventually(seconds(30), "the pooler knows its site's role", || {
            let url = format!("postgresql://shop_{site}@127.0.0.1:6432/shop?sslmode=require");
            let password = format!("PGPASSWORD={}", password_of(&format!("shop_{site}")));
            proxy
                .run("env", &[&password, "psql", &url, "-c", "select"])
                .map(drop)
        })?;
    }
    let write = "set role shop_fra; update tenant set id = id where id = 0";
    fra.sql(write)?;
    ensure!(ams.sql(write).is_err(), "both sites write as shop_fra");
    Ok(())
}

#[test]
fn two_sites_of_d4a53dc_refuse_a_rolling_upgrade_and_upgrade_with_all_nodes_stopped() -> Result<()>
{
    const NOTES: &str = "select string_agg(text, ' ' order by text) from note";
    let page = Section::of("upgrades", "With all nodes stopped")?
        .with("<new version>_amd64.deb", &format!("{VERSION}_*.deb"))?;
    let ([stop, install, start], wait) = (page.commands()?, page.options("pgaa-agent wait")?);
    play_with(0, String::new(), |yard| {
        boot_release(yard, OUTDATED)?;
        let all @ [fra, ams, witness] = yard.each()?;
        let servers = [fra, ams];
        let follow_on = |machines: &[&Machine], block: &str| {
            machines
                .iter()
                .try_for_each(|it| follow(it, block).map(drop))
        };
        application(
            fra,
            "create table note (id serial primary key, text text); insert into note (text) values ('1fra')",
        )?;
        yard.await_answer(&servers, NOTES, "1fra")?;
        is_refused_and_returns(yard, ams, &install)?;
        application(ams, "insert into note (text) values ('2ams')")?;

        follow_on(&servers, wait)?;
        follow_on(&all, &stop)?;
        follow_on(&all, &install)?;
        for machine in all {
            let state = machine.property("pgaa-agent", "ActiveState")?;
            ensure!(
                state == "inactive",
                "the agent of {} is {state}",
                machine.name()
            );
        }
        follow_on(&servers, &start)?;
        follow(witness, &start.replace("postgresql ", ""))?;
        follow_on(&servers, wait)?;
        is_upgraded(yard, &servers)?;

        application(
            ams,
            "alter table note add seen bool; insert into note (text) values ('3ams')",
        )?;
        application(fra, "insert into note (text) values ('4fra')")?;
        yard.await_answer(&servers, NOTES, "1fra 2ams 3ams 4fra")
            .map(drop)
    })
}

/// The package is installed on one running node. Its agent stays down, and the earlier package works again.
fn is_refused_and_returns(yard: &Yard, machine: &Machine, install: &str) -> Result<()> {
    ensure!(
        follow(machine, install).is_err(),
        "apt has reported no failure"
    );
    ensure!(machine.property("pgaa-agent", "ExecMainStatus")? == "78");
    let log = machine.run("journalctl", &["--unit=pgaa-agent", "--output=cat"])?;
    ensure!(
        log.contains("upgrade to 0.6.0 first") && log.contains("stop all nodes"),
        "{log}"
    );
    let earlier = release::built(OUTDATED)?.join("pgaa-agent.deb");
    machine.put(&earlier, "root/earlier.deb")?;
    follow(
        machine,
        "apt install --allow-downgrades ./earlier.deb; systemctl start pgaa-agent",
    )?;
    let [fra, ams, _] = yard.each()?;
    yard.await_mesh(MESH_MAX, &[fra, ams]).map(drop)
}
