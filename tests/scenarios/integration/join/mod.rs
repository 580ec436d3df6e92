//! A node joins a mesh that takes writes: nothing is lost, nothing is there twice, nothing is
//! stale.

mod absent;
pub(crate) mod crashes;
mod interrupted;
mod names;
mod obstacles;
mod progress;
mod refusals;
mod reparsed;

use crate::last_write::await_rows;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::cluster::state::NodeState;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::deadline::scaled;
use pgaa_harness::load::{Load, Rate, Workload, await_equality, create_tables};
use pgaa_harness::node::{DATABASE, Node};
use pgaa_harness::scenario::play_unstarted;
use std::thread::sleep;
use std::time::Duration;

/// How long a join under load may take. A bound for "never".
const JOIN_MAX: Duration = Duration::from_secs(300);

/// How long the mesh takes writes before, and after, a node joins.
const LOAD_BEFORE: Duration = Duration::from_secs(4);
const LOAD_AFTER: Duration = Duration::from_secs(2);

/// A mesh of the first `founders` nodes, with the tables of the load; the other nodes are made,
/// configured to join it, and not started.
fn mesh(cluster: &Cluster, founders: usize) -> Result<Vec<&Node>> {
    for node in cluster.nodes() {
        node.configure_agent(&cluster.config(founders))?;
    }
    let nodes: Vec<&Node> = cluster.nodes().iter().take(founders).collect();
    cluster.boot(&nodes)?;
    let what = format!("{founders} nodes are ready and fully meshed");
    cluster.eventually(ASSEMBLY_MAX, &what, |c| c.assembled_among(&nodes))?;
    create_tables(cluster, &nodes)?;
    Ok(nodes)
}

/// Boots a node and waits until it is ready.
fn join(cluster: &Cluster, node: &Node) -> Result<Duration> {
    cluster.boot(&[node])?;
    ready(cluster, node)
}

/// Waits until a joiner is ready.
fn ready(cluster: &Cluster, joiner: &Node) -> Result<Duration> {
    let what = format!("{} has joined under load", joiner.name());
    cluster.eventually(JOIN_MAX, &what, |_| {
        let report = joiner.status()?;
        ensure!(
            report.node.state == NodeState::Ready,
            "{}: {:?} {:?}",
            report.node.state.label(),
            report.waiting_on,
            report.findings
        );
        Ok(())
    })
}

/// Waits until all rows are equal and none that was acknowledged is missing. [`Workload::Own`] must have written some, and each
/// of its transactions inserts one row into each of four tables. Returns the number of customers.
fn await_own_rows(cluster: &Cluster, nodes: &[&Node]) -> Result<usize> {
    let customers = await_equality(cluster, nodes)?;
    let found = nodes[0].sql(
        "select count(*) > 0, (select count(*) from accounts) - count(*), (select count(*) from readings) - count(*),
                (select count(*) from tickets) - count(*) from customers",
    )?;
    ensure!(found == "t|0|0|0", "{customers} customers: {found}");
    Ok(customers)
}

/// Waits until these nodes have the rows that [`mesh`] has inserted.
fn await_first_rows(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    await_rows(
        cluster,
        nodes,
        &[("(select count(*) from shared)", "(500)")],
    )
}

/// Schema changes run on each node as the role that made them, which must be allowed the same everywhere. Numbers of tables
/// differ between nodes, and the values of `regclass` must not. Tables without columns are rare, and keep nobody out. Nor does a
/// row that refers to nothing.
#[test]
fn a_database_is_the_same_on_a_node_that_joins() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        mesh(cluster, 1)?;
        a.application_sql(
            "create table public.first (id int primary key); drop table public.first;
             create table public.nothing (); insert into public.nothing default values;
             create table public.audited (id int primary key, relation regclass, type regtype[]);
             insert into public.audited values (1, 'public.audited', '{public.audited}');
             create table public.child (id int primary key, parent int references public.audited);
             insert into public.child values (1, 1)",
        )?;
        a.sql("set session_replication_role = replica; update public.child set parent = 2")?;
        a.sql(&format!(
            "alter database {DATABASE} owner to pg_monitor; revoke temporary on database {DATABASE} from public"
        ))?;
        join(cluster, b)?;
        let rights = "select datdba::regrole, has_database_privilege('pg_checkpoint', oid, 'temporary') \
                      from pg_database where datname = current_database()";
        let found = b.sql(rights)?;
        ensure!(found == "pg_monitor|f", "{found}");
        let found = b.sql(
            "select (select count(*) from public.nothing), relation, type[1] from public.audited",
        )?;
        ensure!(found == "1|audited|audited", "{found}");
        let orphan = b.sql("table public.child")?;
        ensure!(orphan == "1|2", "{orphan}");
        let key = "select convalidated, pg_get_constraintdef(oid) from pg_constraint where conname = 'child_parent_fkey'";
        let (here, there) = (a.sql(key)?, b.sql(key)?);
        ensure!(here == there, "{here}; {there}");
        let refused = b.application_sql("insert into public.child values (2, 3)");
        ensure!(refused.is_err(), "the foreign key isn't checked");
        Ok(())
    })
}

/// The third, fourth and fifth node join under load; then all rows are equal on all nodes.
fn grow(workload: Workload, rate: Rate) -> Result<()> {
    play_unstarted(5, |cluster| {
        let mut nodes = mesh(cluster, 2)?;
        let mut load = Load::start(&nodes, workload, rate)?;
        sleep(LOAD_BEFORE);
        for node in &cluster.nodes()[2..] {
            join(cluster, node)?;
            load.add(node, workload, rate)?;
            nodes.push(node);
            sleep(LOAD_AFTER);
        }
        load.stop()?;
        let rows = if workload == Workload::Own {
            await_own_rows(cluster, &nodes)?
        } else {
            let rows = await_equality(cluster, &nodes)?;
            let shared = nodes[0].sql("select count(*), sum(value) > 0 from shared")?;
            ensure!(shared == "500|t", "{shared}");
            rows
        };
        eprintln!(
            "          {rows} customers on each of {} nodes",
            nodes.len()
        );
        cluster.eventually(seconds(30), "the mesh is whole", |c| {
            c.assembled_among(&nodes)
        })?;
        Ok(())
    })
}

/// The rate is each node's, and five servers share one machine: at 50, four of them saturate two cores.
#[test]
fn a_mesh_grows_from_two_to_five_under_a_low_load() -> Result<()> {
    grow(Workload::Own, Rate::PerSecond(25))
}

#[test]
fn a_node_joins_a_saturated_mesh() -> Result<()> {
    play_unstarted(3, |cluster| {
        let nodes = mesh(cluster, 2)?;
        let [_, _, c] = cluster.each()?;
        let storm = Load::start(&nodes, Workload::Own, Rate::Saturating)?;
        sleep(LOAD_BEFORE);
        join(cluster, c)?;
        storm.stop()?;
        let nodes: Vec<&Node> = cluster.nodes().iter().collect();
        let rows = await_own_rows(cluster, &nodes)?;
        eprintln!("          {rows} customers on each of 3 nodes");
        Ok(())
    })
}

#[test]
fn a_node_joins_through_a_source_that_lags() -> Result<()> {
    join_beside_lag(0)
}

#[test]
fn a_node_joins_while_another_member_lags() -> Result<()> {
    join_beside_lag(2)
}

/// One member applies what others write seconds late: a table is locked there again and again. The source has rank 0.
fn join_beside_lag(rank: usize) -> Result<()> {
    const LOCK: &str = "begin; lock table public.customers in share row exclusive mode; \
                        select pg_sleep(2.5); commit";
    play_unstarted(4, |cluster| {
        let nodes = mesh(cluster, 3)?;
        let [.., d] = cluster.each::<4>()?;
        let mut by_id: Vec<&Node> = nodes.clone();
        by_id.sort_by_key(|node| node.status().map(|report| report.answered_by.node).ok());
        let lagging = by_id.remove(rank);
        let load = Load::start(&by_id, Workload::Own, Rate::PerSecond(50))?;
        cluster.boot(&[d])?;
        let mut locks = 0;
        while d.status().is_err() || d.status()?.node.state != NodeState::Ready {
            lagging.sql(LOCK)?;
            locks += 1;
            ensure!(
                Duration::from_millis(2500) * locks < scaled(seconds(100)),
                "d does not become ready: {:?}",
                d.status()?.waiting_on
            );
        }
        load.stop()?;
        let nodes: Vec<&Node> = cluster.nodes().iter().collect();
        await_own_rows(cluster, &nodes)?;
        Ok(())
    })
}

#[test]
fn a_mesh_grows_while_all_nodes_change_the_same_rows() -> Result<()> {
    grow(Workload::Same, Rate::PerSecond(100))
}
