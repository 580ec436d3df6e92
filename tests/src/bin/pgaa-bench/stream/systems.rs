//! The three systems that are compared, each on three nodes with TLS.

use crate::{NEVER, await_true, cpu};
use anyhow::{Result, ensure};
use pgaa_tests::cluster::Cluster;
use pgaa_tests::command::{as_server, run};
use pgaa_tests::node::Node;

const SETTINGS: &str =
    "shared_buffers = 512MB\nmax_wal_size = 8GB\ncheckpoint_timeout = 1h\nautovacuum = off\n";

/// What the agents set themselves.
const BY_HAND: &str = "listen_addresses = '*'\nwal_level = logical\nssl = on\n";
const PGLOGICAL: &str = "shared_preload_libraries = 'pglogical'\ntrack_commit_timestamp = on\n\
                         pglogical.conflict_resolution = 'last_update_wins'\n";

const TABLES: &str = "
    create table bulk (id int primary key, n int, note text);
    create table queue (id int primary key, note text);
    create table mark (id int primary key);
    create table arrival (id uuid primary key, sent timestamptz, received timestamptz);
    create function stamp() returns trigger language plpgsql set search_path = ''
        as 'begin new.received := clock_timestamp(); return new; end';
    create trigger stamp before insert on arrival for each row execute function stamp();
    alter table arrival enable replica trigger stamp;
    create table pgbench_accounts (aid int primary key, bid int, abalance int, filler char(84));
    create table pgbench_branches (bid int primary key, bbalance int, filler char(88));
    create table pgbench_tellers (tid int primary key, bid int, tbalance int, filler char(84));
    create table pgbench_history (tid int, bid int, aid int, delta int, mtime timestamp, filler char(22),
                                  id uuid primary key default gen_random_uuid())";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum System {
    /// PostgreSQL's own logical replication, from the first node to the two others.
    Native,
    /// A full mesh of pglogical, without agents and module.
    Plain,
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
        nodes
            .iter()
            .try_for_each(|node| self.start_by_hand(cluster, node))?;
        if self == System::Native {
            nodes[0].sql("create publication everything for all tables")?;
        }
        for (provider, subscriber) in nodes
            .iter()
            .flat_map(|one| nodes.map(|other| (*one, other)))
        {
            let (name, from) = (
                format!("{}_{}", provider.name(), subscriber.name()),
                dsn(provider),
            );
            let statement = match self {
                _ if provider.name() == subscriber.name() => continue,
                System::Native if provider.name() != nodes[0].name() => continue,
                System::Native => format!(
                    "create subscription {name} connection '{from}' publication everything with (copy_data = false)"
                ),
                System::Plain | System::Mesh => format!(
                    "select pglogical.create_subscription('{name}', '{from}', synchronize_data := false, forward_origins := '{{}}')"
                ),
            };
            subscriber.sql(&statement)?;
        }
        let streams = |_: &Cluster| {
            for node in &nodes[..if self == System::Native { 1 } else { 3 }] {
                ensure!(node.sql("select count(*) from pg_stat_replication join pg_stat_ssl using (pid) where ssl and state = 'streaming'")? == "2");
            }
            Ok(())
        };
        cluster
            .eventually(NEVER, "the streams run", streams)
            .map(drop)
    }

    fn start_by_hand(self, cluster: &Cluster, node: &Node) -> Result<()> {
        let mut openssl = as_server("openssl");
        openssl.args(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench"
                .split(' '),
        );
        run(openssl.current_dir(node.data_directory()).args([
            "-keyout",
            "server.key",
            "-out",
            "server.crt",
        ]))?;
        node.amend("postgresql.conf", BY_HAND)?;
        if self == System::Plain {
            node.amend("postgresql.conf", PGLOGICAL)?;
            if node.server_knows("output_plugin_libraries")? {
                node.amend(
                    "postgresql.conf",
                    "output_plugin_libraries = 'pglogical_output'\n",
                )?;
            }
        }
        node.amend("pg_hba.conf", "hostssl all postgres 10.77.0.0/24 trust\n")?;
        node.start_postgres()?;
        cluster.eventually(NEVER, "the server runs", |_| {
            node.sql_in("postgres", "create role app login").map(drop)
        })?;
        node.sql_in("postgres", "create database shop owner app")?;
        node.application_sql(TABLES)?;
        if self == System::Plain {
            node.sql(&format!(
                "create extension pglogical; select pglogical.create_node('{}', '{}');
                 select pglogical.replication_set_add_all_tables('default', '{{public}}')",
                node.name(),
                dsn(node)
            ))?;
        }
        Ok(())
    }

    /// The processor time of all servers and agents so far, seconds.
    pub fn processor_time(self, cluster: &Cluster) -> Result<f64> {
        let of_node = |node: &Node| {
            let server = cpu::tree(cpu::postmaster(node)?)?;
            Ok(server
                + if self == System::Mesh {
                    cpu::tree(node.agent_pid()?)?
                } else {
                    0.0
                })
        };
        cluster.nodes().iter().map(of_node).sum()
    }

    /// Waits until the agents have read or skipped all WAL and logs up to now, and have compared all rows.
    pub fn await_quiet(self, cluster: &Cluster) -> Result<()> {
        if self != System::Mesh {
            return Ok(());
        }
        let ends = cluster
            .nodes()
            .iter()
            .map(|node| node.sql("select pg_current_wal_lsn()"));
        for (node, end) in cluster
            .nodes()
            .iter()
            .zip(ends.collect::<Result<Vec<_>>>()?)
        {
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
}

fn dsn(node: &Node) -> String {
    format!(
        "host={} dbname=shop user=postgres sslmode=require",
        node.address()
    )
}
