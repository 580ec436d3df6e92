//! What an administrator can look up on one server.

use super::{Twin, in_parallel};
use crate::node::Node;
use crate::session::Session;
use anyhow::{Result, bail};
use std::collections::BTreeMap;
use std::fs;

/// Partitions count for their root, and the mesh's own tables for their schema.
const TABLES: &str = "
    select case t.schemaname when 'public' then coalesce(pg_partition_root(t.relid), t.relid)::regclass::text else '(pgaa)' end,
           sum(pg_table_size(t.relid)), sum(pg_indexes_size(t.relid)), sum(t.n_dead_tup), sum(t.n_tup_ins + t.n_tup_upd + t.n_tup_del),
           sum(t.autovacuum_count), sum((select count(*) from pg_statistic where starelid = t.relid
                                             or starelid in (select indexrelid from pg_index where indrelid = t.relid)))
      from pg_stat_user_tables as t group by 1";

const COUNTERS: &str = "
    select case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_lsn() end - '0/0',
           pg_snapshot_xmax(pg_current_snapshot())";

/// Their plans depend on the statistics of columns, of a partitioned table, and of an expression.
const QUERIES: [&str; 8] = [
    "select * from orders where day = 0 and customer = 17",
    "select * from orders where day = 0 and id < 0 and state = 'shipped'",
    "select state, count(*) from orders where day <= 1 group by state",
    "select * from customer where lower(email) = 'customer17@example.com'",
    "select * from job where state = 'failed' order by id limit 1",
    "select id from article where words @@ 'w17 & w18'",
    "select p.name from order_line as l join product as p on p.id = l.product where l.order_id = -17",
    "select c.region, sum(t.gross) from customer_total as t join customer as c on c.id = t.customer where c.region = 3 group by 1",
];

/// The tables whose rows don't depend on timing.
const DETERMINISTIC: [&str; 9] = [
    "customer",
    "product",
    "orders",
    "order_line",
    "receipt",
    "audit",
    "job",
    "article",
    "customer_total",
];

/// A standby counts no rows and no vacuums.
#[derive(Debug, Clone, Copy, Default)]
pub struct TableFigures {
    /// With TOAST.
    pub table_bytes: f64,
    /// Of all its indexes.
    pub index_bytes: f64,
    /// `n_dead_tup`
    pub dead_rows: f64,
    /// Inserts, updates and deletes, as autovacuum sees them.
    pub changes: f64,
    /// `autovacuum_count`
    pub autovacuums: f64,
    /// Columns and expressions with planner statistics.
    pub statistics: f64,
}

/// One server at one moment. The counters run from its creation.
#[derive(Debug, Clone)]
pub struct Figures {
    /// By the table's name.
    pub tables: BTreeMap<String, TableFigures>,
    /// By the query.
    pub plans: BTreeMap<&'static str, String>,
    /// The position in the WAL.
    pub wal_bytes: f64,
    /// The next transaction ID.
    pub transaction_ids: f64,
    /// Of PostgreSQL and the agent.
    pub log_bytes: f64,
}

impl Twin<'_> {
    /// Of each server.
    pub fn figures(&self) -> Result<Vec<Figures>> {
        in_parallel(self.servers, Figures::read)
    }

    /// Fails unless every server has the primary's rows.
    pub fn ensure_same_rows(&self) -> Result<()> {
        for table in DETERMINISTIC {
            let query =
                format!("select count(*), sum(hashtextextended(t::text, 0)) from {table} as t");
            let sums = in_parallel(self.servers, |node| node.application_sql(&query))?;
            anyhow::ensure!(
                sums.iter().all(|it| *it == sums[0]),
                "{table} differs: {sums:?}"
            );
        }
        Ok(())
    }
}

impl Figures {
    fn read(node: &Node) -> Result<Figures> {
        let session = Session::open_as_admin(node)?;
        let mut tables = BTreeMap::new();
        for row in session.rows(TABLES)? {
            let [
                table_bytes,
                index_bytes,
                dead_rows,
                changes,
                autovacuums,
                statistics,
            ] = numbers(&row[1..])?;
            tables.insert(
                row[0].clone(),
                TableFigures {
                    table_bytes,
                    index_bytes,
                    dead_rows,
                    changes,
                    autovacuums,
                    statistics,
                },
            );
        }
        let explain = |query| {
            Ok((
                query,
                session.text(&format!("explain (costs off) {query}"))?,
            ))
        };
        let plans = QUERIES.into_iter().map(explain).collect::<Result<_>>()?;
        let [wal_bytes, transaction_ids] = numbers(&session.rows(COUNTERS)?.concat())?;
        Ok(Figures {
            tables,
            plans,
            wal_bytes,
            transaction_ids,
            log_bytes: log_bytes(node) as f64,
        })
    }
}

fn numbers<const N: usize>(texts: &[String]) -> Result<[f64; N]> {
    let numbers: Vec<f64> = texts
        .iter()
        .map(|it| it.parse())
        .collect::<Result<_, _>>()?;
    let Ok(numbers) = numbers.try_into() else {
        bail!("{texts:?} are not {N} numbers")
    };
    Ok(numbers)
}

fn log_bytes(node: &Node) -> u64 {
    let collected = fs::read_dir(node.data_directory().join("log"))
        .into_iter()
        .flatten()
        .flatten();
    let all = collected
        .map(|it| it.path())
        .chain(["postgres.log", "agent.log"].map(|it| node.file(it)));
    all.filter_map(|path| Some(path.metadata().ok()?.len()))
        .sum()
}
