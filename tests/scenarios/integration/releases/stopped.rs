//! What each release has stored opens whole, after an upgrade with all nodes stopped.

use super::records::Records;
use super::shop::{self, Feature, Shop};
use super::{
    await_modules, install_current, interrupt_migration, load_module, refuses_to_start,
    start_upgraded,
};
use crate::RECOVERY_MAX;
use crate::spool::block_workers;
use anyhow::{Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::release;
use pgaa_harness::scenario::play_unstarted;

/// One scenario for each release, so that they can run side by side. The runner finds the commit in the name.
macro_rules! scenarios {
    ($($name:ident),*) => {
        $(#[test]
        fn $name() -> Result<()> {
            upgrade_from(stringify!($name).trim_start_matches("from_"))
        })*

        #[test]
        fn every_release_has_a_scenario() {
            let expected: Vec<_> = release::commits().map(|it| format!("from_{it}")).collect();
            assert_eq!(expected, [$(stringify!($name)),*]);
        }
    };
}

scenarios!(
    from_9a1ae08,
    from_e6dc4b3,
    from_656e2a8,
    from_c45505d,
    from_1b00b51,
    from_c364406,
    from_d4a53dc,
    from_fc84f6f
);

const SEQUENCE: &str = "select start_value, increment_by, min_value, max_value, last_value
    from pg_sequences where sequencename = 'sales_id_seq'";

const BLOCKED: &str =
    "select count(*) from pg_locks where relation = 'public.blocker'::regclass and not granted";

fn upgrade_from(release: &'static str) -> Result<()> {
    play_unstarted(4, |cluster| {
        let all @ [a, b, c, _] = cluster.each()?;
        let members = [a, b, c];
        let shop = shop::open(cluster, release)?;
        members.into_iter().try_for_each(shop::sell)?;
        shop::await_sales(cluster, &members)?;
        let records = Records::read(&members, release)?;
        let sequences = stop_with_backlog(cluster, &shop, members)?;

        start(cluster, &shop, members)?;
        shop::await_sales(cluster, &members)?;
        records.are_kept()?;
        for (node, before) in members.into_iter().zip(sequences) {
            let after = node.sql(SEQUENCE)?;
            ensure!(after == before, "{}: {before}, then {after}", node.name());
        }

        members.into_iter().try_for_each(shop::sell)?;
        shop.change_and_grow(cluster)?;
        all.into_iter().try_for_each(shop::sell)?;
        shop.restore_backup(a)?;
        if shop.has(Feature::SchemaChanges) {
            await_answer(cluster, &all, "table public.refunds", "1|250")?;
        }
        shop.is_whole(cluster)
    })
}

/// Stops the mesh while `c` has not applied what it has received, `a` has a queued row, and `a` and `b` have unsent sales.
/// Returns the state of each node's sequence.
fn stop_with_backlog(
    cluster: &Cluster,
    shop: &Shop,
    members @ [a, b, c]: [&Node; 3],
) -> Result<Vec<String>> {
    let _locks = block_workers(a, &[c])?;
    await_admin_answer(cluster, &[c], BLOCKED, "1")?;
    a.application_sql("insert into public.taxes values ('IT', 22)")?;
    if shop.has(Feature::SchemaChanges) {
        a.application_sql("create table public.refunds (id int primary key, cents int)")?;
        a.application_sql("insert into public.refunds values (1, 250)")?;
    }
    shop::sell(a)?;
    if shop.has(Feature::Spool) {
        await_stored(cluster, a)?;
    }
    b.stop_agent()?;
    shop::queue_row(cluster, a, c)?;
    a.stop_agent()?;
    c.stop_agent()?;
    ensure!(c.sql("select count(*) from public.taxes")? == "2");
    let mut sequences = Vec::new();
    for node in members.into_iter().rev() {
        if node.name() != c.name() {
            shop::sell(node)?;
        }
        sequences.insert(0, node.sql(SEQUENCE)?);
        node.stop_postgres()?;
    }
    Ok(sequences)
}

/// Waits until both peers have confirmed all commits of `author`.
fn await_stored(cluster: &Cluster, author: &Node) -> Result<()> {
    let position = author.sql("select pg_current_wal_insert_lsn()")?;
    author.application_sql("insert into public.blocker default values")?;
    let confirmed =
        format!("select count(*) from pg_stat_replication where write_lsn >= '{position}'");
    await_admin_answer(cluster, &[author], &confirmed, "2")
}

/// `c` starts alone. The first migration of `a` is killed. The server of `b` starts before the package is installed.
fn start(cluster: &Cluster, shop: &Shop, members @ [a, b, c]: [&Node; 3]) -> Result<()> {
    start_upgraded(cluster, &[c])?;
    if shop.has(Feature::Spool) {
        // No other server runs, so this row can only come from the spool.
        await_admin_answer(cluster, &[c], "table public.refunds", "1|250")?;
    }
    a.hold("migrated")?;
    start_upgraded(cluster, &[a])?;
    interrupt_migration(cluster, a)?;
    await_modules(cluster, &[a, c])?;

    b.start_postgres()?;
    cluster.eventually(RECOVERY_MAX, "b's server runs", |_| {
        b.sql("select").map(drop)
    })?;
    install_current(b)?;
    if shop.has(Feature::Module) && shop.release != release::newest()? {
        refuses_to_start(cluster, b, &["of the server module", "stop all nodes"])?;
        b.stop_postgres()?;
        cluster.boot(&[b])?;
        await_modules(cluster, &[b])?;
    } else {
        b.start_agent()?;
        load_module(cluster, b)?;
    }
    cluster
        .eventually(RECOVERY_MAX, "they are a mesh again", |it| {
            it.assembled_among(&members)
        })
        .map(drop)
}
