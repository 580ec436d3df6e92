//! uninstall.md

use super::page::{Section, follow};
use super::{Laptop, NOTES, PASSWORD, application, await_restorable, open_shop, order};
use crate::booted::is_sound;
use crate::yard::play_with;
use anyhow::{Result, ensure};

/// One of each kind of table for which the mesh adds something to the catalogs.
const SCHEMA: &str = "alter table orders add negated int generated always as (-id) stored, add place int unique deferrable;
    create table notes (body text); insert into notes values ('old')";

#[test]
fn the_guide_leaves_a_plain_server_with_the_data() -> Result<()> {
    play_with(0, String::new(), |yard| {
        let laptop = Laptop::new(yard)?;
        let section = Section::of("backup", "Configure")?.with("expect 3", "expect 2")?;
        let [render, _] = section.with(",10.77.0.13", "")?.commands()?;
        // With this strategy a node has all kinds of slots.
        let strategy = "[cluster]\n      conflict_resolution = \"apply_remote\"\n";
        let user_data = laptop.user_data(&render)?.replace("[cluster]\n", strategy);
        (0..2).try_for_each(|_| yard.add_with(&user_data))?;
        yard.switch_on()?;
        let all @ [a, b] = yard.each()?;
        open_shop(yard, &all)?;
        application(a, SCHEMA)?;
        yard.await_answer(&[b], "table notes", "old")?;
        order(yard, &all, 1, "1a 1b")?;
        await_restorable(yard, a)?;

        if super::has_one_writer() {
            follow(a, "pgaa-agent home move a")?;
            follow(
                a,
                &Section::of("uninstall", "Before you start")?.optional_commands()?,
            )?;
        }
        let [leave, others @ ..] = Section::page("uninstall")?.commands::<7>()?;
        follow(b, &leave)?;
        for machine in all {
            others
                .iter()
                .try_for_each(|step| follow(machine, step).map(drop))?;
            machine.shell("test ! -e /var/lib/pgaa; test -s /etc/pgaa/backup-cipher")?;
            is_sound(machine)?;
            let left = machine.shell(
                "cd /; runuser -u postgres -- pg_dumpall >/root/dump; grep -i 'pgaa\\|pglogical' /root/dump || test $? = 1",
            )?;
            ensure!(left.is_empty(), "{left}");
            let state = "select count(*), current_setting('archive_mode'), current_setting('shared_preload_libraries') from pg_replication_slots";
            ensure!(machine.sql(state)? == "0|off|");
        }
        let used = format!(
            "alter table orders add remark text; update notes set body = 'new'; insert into orders (note) values ('2a');
             select ({NOTES} where negated = -id), body from notes"
        );
        let url = "postgresql://shop@10.77.0.11/shop?sslmode=require";
        let found = b.run(
            "env",
            &[
                &format!("PGPASSWORD={PASSWORD}"),
                "psql",
                "-XqAt",
                url,
                "-c",
                &used,
            ],
        )?;
        ensure!(found == "1a 1b 2a|new", "{found}");
        Ok(())
    })
}
