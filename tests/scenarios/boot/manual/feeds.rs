//! feeds.md: a subscriber reads through the load balancer, also after a power cut of the home.

use super::page::Section;
use crate::booted::examples::{add_balancer, rendered};
use crate::machine::Machine;
use crate::seconds;
use crate::yard::play_with;
use anyhow::{Context, Result, ensure};

const ORDERS: &str = "create table orders (id int primary key, note text)";
const ROWS: &str = "select string_agg(o::text, ' ' order by id) from public.orders as o";

/// Runs SQL on a server outside the mesh, which shares the load balancer's machine.
fn subscriber(proxy: &Machine, statements: &str) -> Result<String> {
    let psql = ["psql", "-XqAtp5544", "-vON_ERROR_STOP=1", "-c", statements];
    proxy.run("runuser", &[&["-upostgres", "--"][..], &psql].concat())
}

#[test]
fn a_subscriber_continues_after_a_power_cut_and_its_slot_is_dropped_everywhere() -> Result<()> {
    let [publish, subscribe, outbox, drop_slot] = Section::page("feeds")?.statements()?;
    play_with(3, rendered(3)?, |yard| {
        yard.switch_on()?;
        let nodes @ [a, ..] = yard.each::<3>()?;
        yard.await_mesh(seconds(120), &nodes)?;
        a.run(
            "pgaa-agent",
            &["config", "set", "network.probes=0.0.0.0:7434"],
        )?;
        yard.await_mesh(seconds(60), &nodes)?;
        a.sql(ORDERS)?;
        a.sql(&publish)?;
        add_balancer(yard, &a.run("pgaa-agent", &["balancer"])?)?;
        let [a, b, c, proxy] = yard.each()?;
        proxy.shell(
            "echo 127.0.0.1 balancer >>/etc/hosts
             pg_createcluster --port 5544 --start $(ls /usr/lib/postgresql | tail -n 1) reports",
        )?;
        subscriber(proxy, ORDERS)?;
        yard.eventually(seconds(60), "it subscribes", || {
            subscriber(proxy, &subscribe).map(drop)
        })?;
        let await_rows = |expected: &str| {
            yard.eventually(seconds(90), expected, || {
                let rows = subscriber(proxy, ROWS)?;
                ensure!(rows == expected, "{rows}");
                Ok(())
            })
        };
        b.sql(&outbox)?;
        await_rows("(7,)")?;
        for node in [a, b, c] {
            yard.eventually(seconds(60), "the node can serve the slot", || {
                let consumers = node.status()?.consumers;
                ensure!(
                    matches!(&consumers[..], [it] if it.can_continue_here),
                    "{consumers:?}"
                );
                Ok(())
            })?;
        }

        let status = a.status()?;
        let home = status
            .members
            .iter()
            .find(|it| Some(it.node) == status.home.mesh);
        let home = &home.context("there is no home")?.name;
        let mut nodes = [a, b, c];
        nodes.sort_by_key(|it| it.name() != home);
        nodes[0].cut_power()?;
        nodes[1].sql("insert into orders values (8)")?;
        await_rows("(7,) (8,)")?;
        nodes[0].switch_on()?;
        yard.await_mesh(seconds(120), &nodes)?;
        nodes[0].sql("update orders set note = 'paid' where id = 7")?;
        await_rows("(7,paid) (8,)")?;

        subscriber(proxy, "alter subscription reports disable")?;
        yard.eventually(seconds(30), "the slot is dropped", || {
            nodes[2]
                .sql(&drop_slot.replace("events", "reports"))
                .map(drop)
        })?;
        let slots = "select count(*) from pg_replication_slots where slot_name = 'reports'";
        yard.await_answer(&nodes, slots, "0").map(drop)
    })
}
