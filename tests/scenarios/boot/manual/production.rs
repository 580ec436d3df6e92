//! production.md, from top to bottom.

use super::page::{Section, follow};
use super::{Laptop, MESH_MAX, PASSWORD, await_no_problems, await_restorable};
use crate::booted::examples::install_proxies;
use crate::seconds;
use crate::yard::play_with;
use anyhow::{Result, ensure};

const SCRAPE: &str =
    "import urllib.request; urllib.request.urlopen('http://10.77.0.11:7433/metrics').read()";

#[test]
fn one_page_leads_from_empty_machines_to_a_drill() -> Result<()> {
    play_with(0, String::new(), |yard| {
        let [render, wait, write, doctor, render_drill, check_drill] =
            Section::page("production")?.commands()?;
        let laptop = Laptop::new(yard)?;
        let user_data = laptop.user_data(&render)?;
        (0..3).try_for_each(|_| yard.add_with(&user_data))?;
        yard.add_bare("#cloud-config\n{}\n")?;
        yard.switch_on()?;
        let [a, b, c, proxy] = yard.each()?;
        yard.await_mesh(MESH_MAX, &[a, b, c])?;
        follow(a, &wait)?;

        install_proxies(yard, proxy, a)?;
        let write = format!("export PGPASSWORD=\"{PASSWORD}\"\n{write}");
        yard.eventually(seconds(60), "PgBouncer leads to the home", || {
            follow(proxy, &write).map(drop)
        })?;
        yard.await_answer(&[a, b, c], "table hello", "1")?;
        await_restorable(yard, a)?;
        await_no_problems(yard, &[a, b, c])?;

        // The machines have no time source, which is a warning.
        proxy.run("python3", &["-c", SCRAPE])?;
        let checkup = follow(a, &format!("{} || test $? = 1", doctor.trim()))?;
        for check in ["nodes", "backups", "monitoring"] {
            ensure!(
                checkup.contains(&format!("ok        {check}:")),
                "{checkup}"
            );
        }

        laptop.follow(&render_drill)?;
        yard.add_with(&laptop.read("drill-user-data")?)?;
        let drill = &yard.machines()[4];
        drill.switch_on()?;
        yard.await_mesh(MESH_MAX, &[drill])?;
        let rows = follow(drill, &check_drill)?;
        let lines: Vec<&str> = rows.trim().lines().map(str::trim).collect();
        ensure!(lines.ends_with(&["1", "(1 row)"]), "{rows:?}");
        Ok(())
    })
}
