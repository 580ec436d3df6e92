//! configuration.md, behind the shipped HAProxy and PgBouncer.

use super::nodes::{create_token, with_token};
use super::page::{Section, follow};
use super::{
    Laptop, MESH_MAX, PASSWORD, await_no_problems, await_restorable, backups, open_shop, problems,
};
use crate::booted::examples::install_proxies;
use crate::machine::Machine;
use crate::seconds;
use crate::yard::{Yard, play_with};
use anyhow::{Result, ensure};

const VALUES: &str =
    "select current_setting('shared_buffers'), count(*) > 0 from pg_stat_statements";

/// Each line of `acknowledged` is a commit through PgBouncer. The first error ends a writer, and stays in `failed`.
const WRITER: &str = "cd /root; while [ ! -e stop ]; do echo \"insert into orders (note) values ('load') returning id;\"; sleep 0.05; done |
    psql -XqAt -v ON_ERROR_STOP=1 'host=127.0.0.1 port=6432 user=shop sslmode=require' >>acknowledged 2>>failed";

fn commands<const N: usize>(heading: &str) -> Result<[String; N]> {
    Section::of("configuration", heading)?.commands()
}

fn boot(yard: &mut Yard, laptop: &Laptop) -> Result<String> {
    let [render] = Section::of("configuration", "In the user-data")?
        .with("debian", "nobody")?
        .commands()?;
    let user_data = laptop.user_data(&render)?;
    (0..3).try_for_each(|_| yard.add_with(&user_data))?;
    Ok(user_data)
}

/// Runs `work` while three writers commit, and fails if one of them gets an error or a commit is lost.
fn under_load(
    yard: &Yard,
    proxy: &Machine,
    nodes: &[&Machine],
    work: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let password = format!("--setenv=PGPASSWORD={PASSWORD}");
    let acknowledged =
        || Ok::<u64, anyhow::Error>(proxy.shell("wc -l </root/acknowledged")?.parse()?);
    yard.eventually(seconds(60), "PgBouncer leads to a node", || {
        let psql = "psql -X 'host=127.0.0.1 port=6432 user=shop sslmode=require' -c select";
        proxy
            .run("env", &[&password["--setenv=".len()..], "sh", "-c", psql])
            .map(drop)
    })?;
    proxy.run(
        "sh",
        &["-c", "printf %s \"$1\" >/root/writer", "write", WRITER],
    )?;
    for number in 0..3 {
        proxy.run(
            "systemd-run",
            &[
                &format!("--unit=writer{number}"),
                &password,
                "bash",
                "/root/writer",
            ],
        )?;
    }
    let progress = || {
        let before = acknowledged().unwrap_or(0);
        yard.eventually(seconds(60), "the writers commit", || {
            ensure!(
                acknowledged()? > before + 20,
                "{}",
                proxy.shell("cat /root/failed")?
            );
            Ok(())
        })
    };
    progress()?;
    work()?;
    progress()?;
    proxy.shell(
        "touch /root/stop; while systemctl is-active --quiet 'writer*'; do sleep 0.1; done",
    )?;
    let failed = proxy.shell("cat /root/failed")?;
    ensure!(failed.is_empty(), "{failed}");
    yard.await_answer(
        nodes,
        "select count(*) from orders",
        &acknowledged()?.to_string(),
    )
    .map(drop)
}

#[test]
fn two_commands_change_all_servers_under_load_and_a_replacement_has_it_all() -> Result<()> {
    play_with(0, String::new(), |yard| {
        let laptop = Laptop::new(yard)?;
        let user_data = boot(yard, &laptop)?;
        yard.add_bare("#cloud-config\n{}\n")?;
        yard.switch_on()?;
        let [a, b, c, proxy] = yard.each()?;
        open_shop(yard, &[a, b, c])?;
        ensure!(a.sql("show log_min_duration_statement")? == "500ms");
        ensure!(
            a.try_run_as("nobody", "pgaa-agent", &["status"])?
                .status
                .code()
                .is_some_and(|it| it < 3)
        );
        install_proxies(yard, proxy, a)?;
        let set_backups = laptop.backup_command(b)?;
        under_load(yard, proxy, &[a, b, c], || {
            let [change] = Section::of("configuration", "Change a parameter")?
                .with("2GB", "200MB")?
                .commands()?;
            let said = follow(a, &change)?;
            ensure!(said.contains("[3/3]"), "{said}");
            // This one restarts the agents.
            follow(b, &set_backups).map(drop)
        })?;
        a.sql("create extension pg_stat_statements")?;
        yard.await_answer(&[a, b, c], VALUES, "200MB|t")?;
        await_restorable(yard, a)?;

        let replacement = with_token(&user_data, &create_token(a)?).replace(
            "[cluster]\n",
            "[node]\n      replaces = \"c\"\n      [cluster]\n",
        );
        c.cut_power()?;
        yard.replace(2, &replacement)?.switch_on()?;
        let [a, b, c, _] = yard.each()?;
        yard.await_mesh(MESH_MAX, &[a, b, c])?;
        yard.await_answer(&[c], VALUES, "200MB|t")?;
        yard.eventually(seconds(90), "the replacement can take the backups", || {
            a.run("pgaa-agent", &["backup", "owner", "--move-to", "c"])
                .map(drop)
        })?;
        let id = c.status()?.answered_by.node.to_string().replace('-', "");
        yard.eventually(MESH_MAX, "it has taken one", || {
            let windows = backups(c)?.windows;
            ensure!(
                windows
                    .iter()
                    .any(|it| it.stanza.to_string().replace('-', "").contains(&id)),
                "{windows:?}"
            );
            Ok(())
        })?;
        await_no_problems(yard, &[a, b, c])
    })
}

#[test]
fn a_server_that_cannot_start_recovers_by_itself() -> Result<()> {
    play_with(0, String::new(), |yard| {
        let laptop = Laptop::new(yard)?;
        boot(yard, &laptop)?;
        yard.switch_on()?;
        let all @ [a, b, c] = yard.each()?;
        open_shop(yard, &all)?;
        let [rule] = commands("Admit another role or network")?;
        follow(b, &rule)?;
        ensure!(c.sql("select count(*) from pg_hba_file_rules where user_name = '{reports}' and error is null")? == "1");
        let [save, connect] = commands("Connect with verify-full")?;
        follow(
            a,
            &format!("{save}export PGPASSWORD=\"{PASSWORD}\"\n{connect}"),
        )?;

        let starts = || {
            all.map(|it| {
                it.sql("select pg_postmaster_start_time()")
                    .unwrap_or_default()
            })
        };
        let before = starts();
        a.run(
            "pgaa-agent",
            &["config", "set", "huge_pages=on", "huge_page_size=64kB"],
        )?;
        let refusal = format!(
            "{:#}",
            a.run("pgaa-agent", &["cluster", "restart"])
                .expect_err("no start")
        );
        ensure!(
            refusal.contains("could not map anonymous shared memory")
                && refusal.contains("It runs again"),
            "{refusal}"
        );
        yard.await_mesh(MESH_MAX, &all)?;
        let untouched: Vec<usize> = (0..3).filter(|it| before[*it] == starts()[*it]).collect();
        ensure!(untouched.len() == 2, "{untouched:?}");

        // A reboot meets the value too.
        let rebooted = all[untouched[0]];
        rebooted.reboot()?;
        yard.await_mesh(MESH_MAX, &all)?;
        ensure!(
            problems(rebooted)?
                .iter()
                .any(|it| it.starts_with("start_failed"))
        );
        b.run(
            "pgaa-agent",
            &["config", "unset", "huge_pages", "huge_page_size"],
        )?;
        await_no_problems(yard, &all)?;

        let [reload] = commands("One node's own settings")?;
        c.shell("echo 'parameters.work_mem = 1 MB' >/etc/pgaa/agent.d/own.toml")?;
        ensure!(
            follow(c, &reload).is_err() && c.property("pgaa-agent", "ActiveState")? == "active"
        );
        c.shell("printf 'parameters.work_mem = \"7MB\"\\nrows.history_days = 3\\n' >/etc/pgaa/agent.d/own.toml")?;
        let generation = c.status()?.node.generation;
        follow(c, &reload)?;
        yard.await_answer(&[c], "show work_mem", "7MB")?;
        ensure!(
            c.status()?.node.generation == generation + 1
                && c.property("pgaa-agent", "NRestarts")? == "0"
        );
        await_no_problems(yard, &all)
    })
}
