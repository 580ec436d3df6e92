//! install.md, and backups that are added to a running mesh.

use super::page::{Section, follow};
use super::{
    EXAMPLE_TOKEN, Laptop, PASSWORD, await_no_problems, await_restorable, open_shop, order,
};
use crate::booted::is_sound;
use crate::image::package;
use crate::machine::Machine;
use crate::seconds;
use crate::yard::{VERSION, Yard, play_with};
use anyhow::Result;
use std::thread;

const NOTHING: &str = "#cloud-config\n{}\n";

/// Boots plain machines that have the package's file in root's home.
fn boot_plain(yard: &mut Yard, count: usize) -> Result<()> {
    let file = package(yard.directory(), VERSION)?;
    for _ in 0..count {
        yard.add_bare(NOTHING)?
            .place(&file, &format!("root/pgaa-agent_{VERSION}_amd64.deb"))?;
    }
    yard.switch_on()?;
    let booted = || yard.machines().iter().try_for_each(is_sound);
    yard.eventually(seconds(120), "the machines have booted", booted)
        .map(drop)
}

fn write(machine: &Machine, path: &str, text: &str) -> Result<()> {
    machine
        .run(
            "sh",
            &["-euc", "printf %s \"$2\" >\"$1\"", "write", path, text],
        )
        .map(drop)
}

#[test]
fn three_machines_are_installed_by_hand_and_get_backups() -> Result<()> {
    play_with(0, String::new(), |yard| {
        let laptop = Laptop::new(yard)?;
        boot_plain(yard, 3)?;
        let all @ [a, _, _] = yard.each()?;
        let section =
            Section::of("install", "Three machines by hand")?.with("<version>", VERSION)?;
        let section = section.with(EXAMPLE_TOKEN, &laptop.new_token()?)?;
        let [_, install, start] = section.commands()?;
        for machine in all {
            // A drop-in would make the package start its agent.
            machine.shell("mv /etc/pgaa/agent.d/*.toml /root")?;
            follow(machine, &install)?;
            machine.shell("mv /root/*.toml /etc/pgaa/agent.d")?;
            write(machine, "/etc/pgaa/agent.toml", &section.toml()?)?;
        }
        thread::scope(|scope| {
            let started = all.map(|machine| scope.spawn(|| follow(machine, &start).map(drop)));
            started.into_iter().try_for_each(|it| it.join().unwrap())
        })?;
        let set_password = format!("alter role shop password $${PASSWORD}$$");
        yard.eventually(crate::seconds(60), "a node takes the password", || {
            let writer = all.iter().find(|it| it.sql(&set_password).is_ok());
            let writer = writer.ok_or_else(|| anyhow::anyhow!("no node takes writes"))?;
            writer
                .run("pgaa-agent", &["wait", "--for=converged"])
                .map(drop)
        })?;
        open_shop(yard, &all)?;
        order(yard, &all, 1, "1a 1b 1c")?;

        follow(a, &laptop.backup_command(a)?)?;
        await_restorable(yard, a)?;
        await_no_problems(yard, &all)
    })
}

#[test]
fn an_image_is_baked_and_its_copies_boot_with_the_token_as_a_credential() -> Result<()> {
    play_with(0, String::new(), |yard| {
        let laptop = Laptop::new(yard)?;
        boot_plain(yard, 1)?;
        let [bake] = Section::of("install", "Images")?
            .with("<version>", VERSION)?
            .commands()?;
        let [original] = yard.each()?;
        original.shell("rm -r /etc/pgaa")?;
        follow(original, &bake)?;
        original.power_off()?;

        let section = Section::of("install", "cloud-init")?.with("10.77.0.11,", "10.77.0.14,")?;
        let [render] = section.commands()?;
        let user_data = laptop.user_data(&render)?;
        for _ in 0..3 {
            let copy = yard.clone_with("a", &user_data)?;
            copy.hand_over("pgaa.token", laptop.read("token")?.trim());
            copy.switch_on()?;
        }
        let [_, b, c, d] = yard.each()?;
        open_shop(yard, &[b, c, d])?;
        order(yard, &[b, c, d], 1, "1b 1c 1d")
    })
}
