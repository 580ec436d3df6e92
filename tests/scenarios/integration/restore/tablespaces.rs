//! A restored copy stays out of the live server's tablespaces.

use super::{backup, now, open_shop, report, succeed, table};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::command::server_directory;
use pgaa_harness::scenario::play_unstarted;

#[test]
fn a_tablespace_that_is_newer_than_the_backup_is_restored_inside_the_copy() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, _, _] = cluster.each()?;
        let _backups = open_shop(cluster)?;
        server_directory(&a.file("disk"), 0o700)?;
        a.sql(&format!(
            "create tablespace disk location '{}'",
            a.file("disk").display()
        ))?;
        a.sql("alter table public.orders set tablespace disk")?;
        let (at, copy) = (now(a)?, a.file("copy").display().to_string());
        a.application_sql("delete from orders where customer > 2000")?;
        a.application_sql("vacuum orders")?;
        a.sql("checkpoint")?;
        let lost = report(&backup(a, &["diff", "--target-time", &at, "-o", "json"])?)?;
        let lost = table(&lost, "public.orders")?;
        ensure!(lost.deleted == 2000, "{lost:?}");
        succeed(a, &["restore", "--target-time", &at, "--to", &copy])?;
        succeed(a, &["remove-copy", &copy])?;
        // So that it reads the pages from disk.
        a.stop_postgres()?;
        a.start_postgres()?;
        await_answer(
            cluster,
            &all,
            "select count(*), max(customer) from orders",
            "4000|2000",
        )
    })
}
