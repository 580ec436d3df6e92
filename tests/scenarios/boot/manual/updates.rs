//! upgrades.md: all machines update PostgreSQL in the same moment, while an application writes through the load balancer.

use super::client::{Client, TABLE};
use super::page::{Section, follow};
use super::{Laptop, MESH_MAX, PASSWORD, await_no_problems};
use crate::booted::examples::add_balancer;
use crate::booted::minors::install_on_all;
use crate::image::{MAJOR, postgres_minors};
use crate::machine::Machine;
use crate::seconds;
use crate::yard::play_with;
use anyhow::{Context, Result, ensure};

const URL: &str = "postgresql://shop@10.77.0.14:6432/shop?sslmode=require";

/// When its server has last stopped and started. The machines share their monotonic clock.
fn downtime(machine: &Machine) -> Result<(u64, u64)> {
    let at = |event| {
        let name = format!("Active{event}TimestampMonotonic");
        anyhow::Ok(
            machine
                .property(&format!("postgresql@{MAJOR}-main"), &name)?
                .parse()?,
        )
    };
    Ok((at("Exit")?, at("Enter")?))
}

#[test]
fn three_machines_that_update_at_once_take_turns() -> Result<()> {
    play_with(0, String::new(), |yard| {
        let user_data = Laptop::new(yard)?.user_data(
            "pgaa-agent cloud-init render --name shop --bootstrap-expect 3 --seeds 10.77.0.11,10.77.0.12,10.77.0.13 --owner shop \
             --owner-password-file password --clients 10.77.0.0/24 --set writes.mode=home --set durability.copies=2 \
             --set durability.confirm=stored --set network.probes=0.0.0.0:7434 --set backup.repository=off >user-data",
        )?;
        (0..3).try_for_each(|_| yard.add_with(&user_data))?;
        yard.switch_on()?;
        yard.await_mesh(MESH_MAX, &yard.each::<3>()?)?;
        add_balancer(
            yard,
            &(yard.machines()[0].run("pgaa-agent", &["balancer"])? + "\n"),
        )?;
        let create = [&format!("PGPASSWORD={PASSWORD}"), "psql", URL, "-c", TABLE];
        yard.eventually(seconds(60), "the table is created", || {
            yard.machines()[3].run("env", &create).map(drop)
        })?;
        let client = Client::start_at(yard, URL)?;
        let [a, b, c, _] = yard.each()?;
        let (all, minors) = ([a, b, c], postgres_minors()?);
        let oldest = minors.first().context("no minor version can be had")?;
        let check_rows = || {
            yard.await_mesh(MESH_MAX, &all)?;
            let position = client.position();
            yard.eventually(seconds(60), "no commit is lost", || {
                ensure!(client.has_written_after(position));
                all.iter()
                    .try_for_each(|it| client.numbers_on(it, position).map(drop))
            })?;
            await_no_problems(yard, &all)
        };
        for minor in [oldest].into_iter().chain(minors.last()) {
            check_rows()?;
            let position = client.position();
            install_on_all(yard, &all, minor)?;
            check_rows()?;
            let mut times = all.into_iter().map(downtime).collect::<Result<Vec<_>>>()?;
            times.sort_unstable();
            ensure!(
                times[0].0 > 0 && times.windows(2).all(|it| it[0].1 < it[1].0),
                "{times:?}"
            );
            ensure!(
                client.longest_failure(position) == 0,
                "the application has seen errors"
            );
            if minor == oldest {
                // The newer server has given the table's columns an option that this one's pg_dump prints, and that it refuses.
                c.run("pgaa-agent", &["node", "reinit", "c"])?;
                yard.eventually(MESH_MAX, "it is emptied", || {
                    c.shell("ls /var/lib/pgaa/exports/*.dump").map(drop)
                })?;
            }
        }
        let [_, self_test] = Section::of("upgrades", "PostgreSQL, minor versions")?.commands()?;
        ensure!(follow(a, &self_test)?.contains("checks have passed"));
        check_rows()
    })
}
