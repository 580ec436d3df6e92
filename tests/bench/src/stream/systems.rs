//! The two systems that are compared, each on three nodes with TLS and `fsync = on`.

use crate::{NEVER, await_true};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{as_server, run};
use pgaa_harness::node::Node;

const SETTINGS: &str =
    "shared_buffers = 512MB\nmax_wal_size = 8GB\ncheckpoint_timeout = 1h\nfsync = on\n";

/// What the agents set themselves.
const BY_HAND: &str = "listen_addresses = '*'\nwal_level = logical\nssl = on\n";

/// The tables of pgbench are those of `pgbench -i --foreign-keys`. Those of the jobs have no autovacuum: a mesh's job is
/// measured for longer, so only that would include it.
const TABLES: &str = "
    create table owner (id int primary key);
    create table bulk (id int primary key, owner int references owner, n int, note text) with (autovacuum_enabled = off);
    create index on bulk (owner); create index on bulk (n);
    create table queue (id int primary key, owner int references owner, note text) with (autovacuum_enabled = off);
    create table attempt (job int primary key references queue);
    create table mark (id int primary key);
    create table arrival (id uuid primary key, sent timestamptz, received timestamptz);
    create function stamp() returns trigger language plpgsql set search_path = ''
        as 'begin new.received := clock_timestamp(); return new; end';
    create trigger stamp before insert on arrival for each row execute function stamp();
    alter table arrival enable replica trigger stamp;
    create table pgbench_branches (bid int primary key, bbalance int, filler char(88));
    create table pgbench_accounts (aid int primary key, bid int references pgbench_branches, abalance int, filler char(84));
    create table pgbench_tellers (tid int primary key, bid int references pgbench_branches, tbalance int, filler char(84));
    create table pgbench_history (tid int references pgbench_tellers, bid int references pgbench_branches,
                                  aid int references pgbench_accounts, delta int, mtime timestamp, filler char(22))";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum System {
    /// PostgreSQL's own logical replication, from the first node to the two others.
    Native,
    Mesh,
}

impl System {
    pub fn start(self, cluster: &Cluster) -> Result<()> {
        let nodes: [&Node; 3] = cluster.each()?;
        nodes
            .iter()
            .try_for_each(|node| node.amend("postgresql.conf", SETTINGS))?;
        if self == System::Mesh {
            cluster.boot(&nodes)?;
            cluster.await_assembly(NEVER)?;
            return cluster.change_schema(TABLES);
        }
        nodes.iter().try_for_each(|node| {
            start_by_hand(cluster, node)?;
            node.application_sql(TABLES).map(drop)
        })?;
        let [provider, subscribers @ ..] = nodes;
        provider.sql("create publication everything for all tables")?;
        for subscriber in subscribers {
            subscriber.sql(&format!(
                "create subscription {} connection '{}' publication everything with (copy_data = false)",
                subscriber.name(),
                dsn(provider)
            ))?;
        }
        let streams = |_: &Cluster| {
            ensure!(provider.sql("select count(*) from pg_stat_replication join pg_stat_ssl using (pid) where ssl and state = 'streaming'")? == "2");
            Ok(())
        };
        cluster
            .eventually(NEVER, "the streams run", streams)
            .map(drop)
    }

    /// Waits until the agents have read or skipped all WAL and logs up to now, and have compared all rows.
    pub fn await_quiet(self, cluster: &Cluster) -> Result<()> {
        match self {
            System::Mesh => await_quiet(&cluster.all()),
            System::Native => Ok(()),
        }
    }
}

/// See [`System::await_quiet`].
pub fn await_quiet(nodes: &[&Node]) -> Result<()> {
    let ends = nodes
        .iter()
        .map(|node| node.sql("select pg_current_wal_lsn()"));
    for (node, end) in nodes.iter().zip(ends.collect::<Result<Vec<_>>>()?) {
        // The last heartbeats don't matter.
        let is_read = format!(
            "not exists (select from pg_replication_slots where slot_name = 'pgaa_deletes' and confirmed_flush_lsn < '{end}'::pg_lsn - 65536)"
        );
        await_true(node, &is_read)?;
        await_true(node, "not exists (select from pgaa.suspects)")?;
        await_true(node, "not exists (select from pgaa.conflict_inbox)")?;
    }
    Ok(())
}

/// Starts a server without an agent, ready to publish.
pub fn start_by_hand(cluster: &Cluster, node: &Node) -> Result<()> {
    let mut openssl = as_server("openssl");
    openssl.args(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench".split(' '),
    );
    run(openssl.current_dir(node.data_directory()).args([
        "-keyout",
        "server.key",
        "-out",
        "server.crt",
    ]))?;
    node.amend("postgresql.conf", BY_HAND)?;
    node.amend("pg_hba.conf", "hostssl all postgres 10.77.0.0/24 trust\n")?;
    node.start_postgres()?;
    cluster.eventually(NEVER, "the server runs", |_| {
        node.sql_in("postgres", "create role app login").map(drop)
    })?;
    node.sql_in("postgres", "create database shop owner app")
        .map(drop)
}

pub fn dsn(node: &Node) -> String {
    format!(
        "host={} dbname=shop user=postgres sslmode=require",
        node.address()
    )
}
