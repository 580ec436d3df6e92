//! backup.md: rows and tables come back into a running mesh.

use super::page::{Section, follow};
use super::{EXAMPLE_TIME, NOTES, PASSWORD, application, await_restorable, order, play_backed_up};
use anyhow::{Result, ensure};

#[test]
fn deleted_rows_and_a_dropped_table_come_back() -> Result<()> {
    play_backed_up(|yard, _| {
        let all @ [a, b, c] = yard.each()?;
        application(
            a,
            "create table customers (id int primary key); insert into customers values (7)",
        )?;
        order(yard, &all, 1, "1a 1b 1c")?;
        let moment = await_restorable(yard, a)?;
        application(
            b,
            "delete from customers; delete from orders where note <> '1a'",
        )?;
        yard.await_answer(&all, NOTES, "1a")?;
        let [rows] = Section::of("backup", "Bring rows back")?
            .with("20m ago", &moment)?
            .commands()?;
        // As with diff(1), the exit code 1 says that there is a difference.
        let (diff, recover) = rows.trim().split_once('\n').unwrap_or_default();
        follow(c, &format!("{diff} || test $? = 1\n{recover}"))?;
        yard.await_answer(
            &all,
            &format!("select ({NOTES}), id from customers"),
            "1a 1b 1c|7",
        )?;

        application(b, "drop table orders")?;
        yard.await_answer(&all, "select to_regclass('orders')", "")?;
        let [restore, remove] = Section::of("backup", "Restore a copy")?
            .with(EXAMPLE_TIME, &moment)?
            .commands()?;
        let [load] = Section::of("backup", "A dropped table")?.commands()?;
        c.shell("mkdir /srv/copy")?;
        follow(c, &restore)?;
        follow(c, &format!("export PGPASSWORD=\"{PASSWORD}\"\n{load}"))?;
        follow(c, &remove)?;
        ensure!(c.shell("ls -A /srv/copy")?.is_empty());
        yard.await_answer(&all, NOTES, "1a 1b 1c")?;
        c.run("pgaa-agent", &["sequences", "fix"])?;
        c.run("pgaa-agent", &["wait", "--for=converged"])?;
        order(yard, &all, 2, "1a 1b 1c 2a 2b 2c")
    })
}
