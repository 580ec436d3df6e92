//! pglogical can overwrite a subscription's `apply_delay` with garbage when it enables or disables the subscription.

use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::scenario::play;
use pgaa_harness::workload::{await_convergence, create_orders, write_orders};

#[test]
fn a_corrupted_apply_delay_stalls_no_stream() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        create_orders(cluster)?;
        b.sql_unsent("update pglogical.subscription set sub_apply_delay = '29741:56:15'")?;
        // A worker reads the delay when it starts.
        let terminated = b.sql(
            "select pg_terminate_backend(pid, 30000) from pg_stat_activity
              where application_name like 'pglogical apply%'",
        )?;
        ensure!(terminated == "t", "no worker has ended: {terminated}");
        write_orders(a, 10)?;
        await_convergence(cluster, 10)?;
        cluster.eventually(RECOVERY_MAX, "the mesh is whole", Cluster::assembled)?;
        Ok(())
    })
}
