//! backup.md: a lost mesh comes back on new machines.

use super::page::{Section, follow};
use super::{
    Laptop, MESH_MAX, NOTES, application, await_no_problems, await_restorable, order,
    play_backed_up, problems,
};
use crate::machine::Machine;
use crate::seconds;
use crate::yard::Yard;
use anyhow::{Context, Result, ensure};

fn restore_command() -> Result<String> {
    super::restore_command("On new machines")
}

/// Destroys all three machines at once, and boots new ones.
fn replace_all(yard: &mut Yard, user_data: &str, prepare: impl Fn(&Machine)) -> Result<()> {
    yard.machines().iter().try_for_each(Machine::cut_power)?;
    for number in 0..3 {
        prepare(yard.replace(number, user_data)?);
    }
    yard.switch_on()
}

fn restores(among: &[&Machine]) -> Result<usize> {
    let count = |machine: &&Machine| {
        Ok(machine
            .run("pgaa-agent", &["events", "-o", "json"])?
            .matches("\"mesh_restored\"")
            .count())
    };
    among.iter().map(count).sum()
}

fn await_problem(yard: &Yard, words: &[&str]) -> Result<String> {
    let found = || {
        let all = yard
            .machines()
            .iter()
            .map(problems)
            .collect::<Result<Vec<_>>>()?
            .concat();
        let found = all
            .iter()
            .find(|text| words.iter().all(|word| text.contains(word)));
        found.cloned().with_context(|| format!("{all:?}"))
    };
    yard.eventually(MESH_MAX, &words.join(" "), || found().map(drop))?;
    found()
}

#[test]
fn after_a_total_loss_the_user_data_restores_the_mesh_once() -> Result<()> {
    play_backed_up(|yard, laptop| {
        let rule = "postgres.access_rules=hostssl shop reports all scram-sha-256";
        yard.machines()[1].run(
            "pgaa-agent",
            &["config", "set", "shared_buffers=200MB", rule],
        )?;
        order(yard, &yard.each::<3>()?, 1, "1a 1b 1c")?;
        await_restorable(yard, &yard.machines()[0])?;
        let user_data = laptop.user_data(&restore_command()?)?;
        let user_data = user_data.replace("[cluster]\n", "[cluster]\n      late_joins_h = 1\n");
        replace_all(yard, &user_data, |_| {})?;
        let all @ [a, b, c] = yard.each()?;
        yard.await_mesh(MESH_MAX, &all)?;
        order(yard, &all, 2, "1a 1b 1c 2a 2b 2c")?;
        let kept = "select current_setting('shared_buffers'), count(*) from pg_hba_file_rules where user_name = '{reports}'";
        yard.await_answer(&all, kept, "200MB|1")?;
        await_restorable(yard, a)?;
        await_no_problems(yard, &all)?;

        a.run("pgaa-agent", &["config", "set", "cluster.wanted_nodes=4"])?;
        [a, b, c].into_iter().try_for_each(Machine::reboot)?;
        yard.add_with(&user_data)?;
        let all @ [_, _, _, d] = yard.each()?;
        d.switch_on()?;
        yard.await_mesh(MESH_MAX, &all)?;
        order(yard, &[d], 3, "1a 1b 1c 2a 2b 2c 3d")?;
        yard.await_answer(&all, NOTES, "1a 1b 1c 2a 2b 2c 3d")?;
        ensure!(restores(&all)? == 1);
        Ok(())
    })
}

#[test]
fn a_wrong_pass_phrase_or_time_forms_no_mesh_until_it_is_corrected() -> Result<()> {
    play_backed_up(|yard, laptop| {
        order(yard, &yard.each::<3>()?, 1, "1a 1b 1c")?;
        let moment = await_restorable(yard, &yard.machines()[0])?;
        order(yard, &yard.each::<3>()?, 2, "1a 1b 1c 2a 2b 2c")?;
        await_restorable(yard, &yard.machines()[0])?;
        let too_early = "--restore 2020-01-01T00:00:00Z";
        let user_data =
            laptop.user_data(&restore_command()?.replace("--restore latest", too_early))?;
        let phrase = laptop.read("backup-cipher")?;
        replace_all(yard, &user_data.replace(phrase.trim(), "another"), |_| {})?;
        let all = yard.each::<3>()?;
        let is_closed = |machine: &&Machine| {
            machine
                .status()
                .is_ok_and(|it| it.cluster.is_none() && !it.node.gate_open)
        };

        await_problem(yard, &["restore_failed", "backup.cipher_file"])?;
        ensure!(all.iter().all(is_closed));
        for machine in all {
            machine.shell(&format!(
                "echo '{}' >/etc/pgaa/backup-cipher",
                phrase.trim()
            ))?;
        }
        await_problem(yard, &["restore_failed", "no backup from before that time"])?;
        ensure!(all.iter().all(is_closed));
        for machine in all {
            machine.shell(&format!(
                "sed -i 's/2020-01-01T00:00:00Z/{moment}/' /etc/pgaa/agent.toml; systemctl restart pgaa-agent"
            ))?;
        }
        yard.await_mesh(MESH_MAX, &all)?;
        order(yard, &all, 3, "1a 1b 1c 3a 3b 3c")
    })
}

#[test]
fn an_empty_mesh_names_the_lost_ones_backups_and_the_next_restore_needs_its_id() -> Result<()> {
    play_backed_up(|yard, laptop| {
        order(yard, &yard.each::<3>()?, 1, "1a 1b 1c")?;
        await_restorable(yard, &yard.machines()[0])?;
        let lost = yard.machines()[0]
            .status()?
            .cluster
            .context("no cluster")?
            .id;
        replace_all(yard, &laptop.read("user-data")?, |_| {})?;
        await_problem(yard, &["backup_other_mesh", &lost.to_string()])?;
        yard.await_mesh(MESH_MAX, &yard.each::<3>()?)?;
        await_restorable(yard, &yard.machines()[0])?;

        restore_with_credentials(yard, laptop)?;
        await_problem(
            yard,
            &["restore_failed", "several meshes", &lost.to_string()],
        )?;
        let all = yard.each::<3>()?;
        for machine in all {
            machine.shell(&format!(
                "echo 'mesh = \"{lost}\"' >>/etc/pgaa/agent.toml; systemctl restart pgaa-agent"
            ))?;
        }
        yard.await_mesh(MESH_MAX, &all)?;
        order(yard, &all, 2, "1a 1b 1c 2a 2b 2c")?;
        check_current_has_no_secrets(all[0], laptop)?;
        // The command doesn't see the credentials.
        all[1].run("systemctl", &["stop", "pgaa-agent"])?;
        let [list] = Section::of("backup", "What can be restored")?.commands()?;
        ensure!(follow(all[1], &list)?.contains(&format!("of its ancestor, mesh {lost}")));
        Ok(())
    })
}

fn check_current_has_no_secrets(member: &Machine, laptop: &Laptop) -> Result<()> {
    let current = "pgaa-agent cloud-init current";
    let refusal = member.shell(&format!("! {current} 2>&1"))?;
    ensure!(refusal.contains("--token-file"), "{refusal}");
    let user_data = member.shell(&format!("{current} --token-file /root/token"))?;
    let token = member.shell("cat /root/token")?;
    ensure!(token.starts_with("pgaa1.") && user_data.contains("pgaa.backup-cipher"));
    for secret in [
        token,
        laptop.read("backup-key")?,
        laptop.read("backup-cipher")?,
    ] {
        ensure!(!user_data.contains(secret.trim()), "{user_data}");
    }
    Ok(())
}

fn restore_with_credentials(yard: &mut Yard, laptop: &Laptop) -> Result<()> {
    let user_data = laptop
        .user_data(&restore_command()?.replace(">user-data", "--token-file token >user-data"))?;
    let secrets = ["token", "backup-key", "backup-cipher"]
        .map(|name| (name, laptop.read(name).unwrap_or_default()));
    ensure!(
        secrets
            .iter()
            .all(|(_, secret)| !user_data.contains(secret.trim())),
        "{user_data}"
    );
    replace_all(yard, &user_data, |machine| {
        for (name, secret) in &secrets {
            machine.hand_over(&format!("pgaa.{name}"), secret.trim());
        }
    })
}

#[test]
fn a_drill_leaves_the_running_original_alone() -> Result<()> {
    play_backed_up(|yard, laptop| {
        let [a, b, c] = yard.each()?;
        order(yard, &[a, b, c], 1, "1a 1b 1c")?;
        let moment = await_restorable(yard, a)?;
        order(yard, &[a, b, c], 2, "1a 1b 1c 2a 2b 2c")?;
        let render = super::drill_command(&moment)?;
        laptop.follow(&render)?;
        yard.add_with(&laptop.read("drill-user-data")?)?;
        let [a, b, c, drill] = yard.each()?;
        drill.switch_on()?;
        yard.await_mesh(MESH_MAX, &[drill])?;
        order(yard, &[drill], 3, "1a 1b 1c 3d")?;
        application(drill, "delete from orders")?;
        await_no_problems(yard, &[a, b, c, drill])?;
        // Longer than a mesh waits before it chooses an owner.
        std::thread::sleep(seconds(15));
        order(yard, &[a, b, c], 4, "1a 1b 1c 2a 2b 2c 4a 4b 4c")?;
        ensure!(drill.sql("show archive_command")? == "/bin/true");
        ensure!(
            drill
                .run("pgaa-agent", &["backup", "list"])?
                .matches("BACKUPS")
                .count()
                == 1
        );
        Ok(())
    })
}
