//! autoscaling.md: machines come and go at new addresses, while an application writes through a balancer that nobody touches.

use super::client::{Client, TABLE};
use super::page::{Section, follow};
use super::production::page_with_package;
use super::{Laptop, MESH_MAX, PASSWORD, await_no_problems, await_restorable};
use crate::booted::examples::add_balancer;
use crate::image::in_checkout;
use crate::machine::Machine;
use crate::seconds;
use crate::volume::BlankVolume;
use crate::yard::{Yard, play_with};
use anyhow::{Result, ensure};
use pgaa_core::cluster::state::NodeState;
use pgaa_harness::command::clean;
use pgaa_harness::process::Daemon;
use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;

/// The fourth machine.
const BALANCER: usize = 3;

/// Stands in for the cloud's command.
const AWS: &str = "getent ahostsv4 group.test | awk '/STREAM/ { print $1 }' #";

/// The machines that the cloud lists, by their position in the yard.
struct Group<'a> {
    yard: &'a mut Yard,
    listed: BTreeSet<usize>,
    _dns: Daemon,
}

impl<'a> Group<'a> {
    fn new(yard: &'a mut Yard) -> Result<Group<'a>> {
        let namespace = yard.plug("dns", Ipv4Addr::new(10, 77, 0, 54))?;
        let [zone, log] = ["zone", "dns.log"].map(|it| yard.directory().join(it));
        fs::write(&zone, "")?;
        let mut server = clean("ip");
        server.args([
            "netns",
            "exec",
            &namespace,
            "setpriv",
            "--pdeathsig=KILL",
            "python3",
        ]);
        server.args([in_checkout("tests/scenarios/boot/manual/dns.py"), zone]);
        yard.provide("etc/resolv.conf", "nameserver 10.77.0.54\n");
        Ok(Group {
            yard,
            listed: BTreeSet::new(),
            _dns: Daemon::spawn("DNS", &mut server, &log)?,
        })
    }

    fn at(&self, number: usize) -> &Machine {
        &self.yard.machines()[number]
    }

    fn publish(&self) -> Result<()> {
        let addresses = self
            .listed
            .iter()
            .map(|it| format!("{}\n", self.at(*it).address()));
        Ok(fs::write(
            self.yard.directory().join("zone"),
            String::from_iter(addresses),
        )?)
    }

    /// Each machine has an address that none has had.
    fn launch(&mut self, user_data: &str, volume: Option<&BlankVolume>) -> Result<usize> {
        let number = self.yard.machines().len();
        let machine = self.yard.add_bare(user_data)?;
        volume.iter().for_each(|it| machine.attach(&it.device));
        machine.switch_on()?;
        self.listed.insert(number);
        self.publish().map(|()| number)
    }

    fn terminate(&mut self, number: usize) -> Result<()> {
        self.at(number).cut_power()?;
        self.listed.remove(&number);
        self.publish()
    }

    fn await_mesh(&self, servers: &[usize]) -> Result<Vec<&Machine>> {
        let servers = Vec::from_iter(servers.iter().map(|it| self.at(*it)));
        self.yard
            .await_mesh(MESH_MAX * 2, &servers)
            .map(|_| servers)
    }

    fn url(&self, role: &str) -> String {
        format!(
            "postgresql://{role}@{}:6432/shop?sslmode=require&connect_timeout=3",
            self.at(BALANCER).address()
        )
    }

    /// Adds the balancer, the table and the application.
    fn open(&mut self, options: &str, role: &str) -> Result<Client> {
        let user_data = self
            .at(0)
            .run("bash", &["-c", &format!("pgaa-agent balancer {options}")])?
            + "\n";
        add_balancer(self.yard, &user_data)?;
        let create = format!("{TABLE}; grant all on entry, entry_id_seq to public");
        let psql = [
            &format!("PGPASSWORD={PASSWORD}"),
            "psql",
            &self.url("shop"),
            "-c",
            &create,
        ];
        self.yard
            .eventually(seconds(60), "the table is created", || {
                self.at(BALANCER).run("env", &psql).map(drop)
            })?;
        Client::start_at(self.yard, &self.url(role))
    }

    /// The application writes, and these servers have all that it was promised.
    fn check(&self, client: &Client, servers: &[usize]) -> Result<()> {
        let (servers, position) = (self.await_mesh(servers)?, client.position());
        self.yard.eventually(
            seconds(60),
            "the application writes, and nothing is lost",
            || {
                ensure!(client.has_written_after(position), "it doesn't write");
                servers
                    .iter()
                    .try_for_each(|it| client.numbers_on(it, position).map(drop))
            },
        )?;
        await_no_problems(self.yard, &servers)
    }

    /// Only the commits after the last archived segment may be lost.
    fn lose(&mut self, client: &Client, servers: &[usize]) -> Result<()> {
        let safe = client.position();
        self.check(client, servers)?;
        await_restorable(self.yard, self.at(servers[0]))?;
        servers.iter().try_for_each(|it| self.terminate(*it))?;
        client.excuse(safe..=client.position());
        Ok(())
    }
}

#[test]
fn a_group_with_seeds_from_a_command_replaces_and_restores_itself() -> Result<()> {
    play_with(0, String::new(), |yard| {
        let laptop = Laptop::new(yard)?;
        let (production, _server) = page_with_package(yard, &laptop)?;
        let page = Section::page("autoscaling")?;
        let [render, ..] = production
            .with("replace_after_s=300", "replace_after_s=10")?
            .with(
                "--seeds 10.77.0.11,10.77.0.12,10.77.0.13",
                page.options("--seeds exec:")?,
            )?
            .commands::<12>()?;
        fs::write(
            laptop.directory.join("seeds"),
            page.clone().with("aws ec2", AWS)?.optional_commands()?,
        )?;
        let user_data = laptop.user_data(&render)?;
        let mut group = Group::new(yard)?;
        (0..3).try_for_each(|_| group.launch(&user_data, None).map(drop))?;
        group.await_mesh(&[0, 1, 2])?;
        let client = group.open("", "shop")?;
        group.check(&client, &[0, 1, 2])?;
        group.terminate(0)?;
        let servers = [1, 2, group.launch(&user_data, None)?];
        group.lose(&client, &servers)?;
        let servers = (0..3)
            .map(|_| group.launch(&user_data, None))
            .collect::<Result<Vec<_>>>()?;
        group.check(&client, &servers)
    })
}

fn change_logins(group: &Group<'_>, client: &Client) -> Result<()> {
    let page = Section::of("applications", "Change a password")?.with("'...'", "'next'")?;
    let [second_role] = page.with("ROLE shop\"", "ROLE shop_fra\"")?.commands()?;
    follow(group.at(0), &second_role)?;
    client.log_in(&group.url("shop_2"), "next");
    group.check(client, &[0, 1])?;
    group.at(1).sql("alter role shop_fra password 'new'")?;
    client.log_in(&group.url("shop_fra"), "new");
    group.check(client, &[0, 1])
}

/// The volume has a commit that no other node has. It arrives late, under another name than the user-data's.
fn move_volume(group: &mut Group<'_>, user_data: &str, volume: &BlankVolume) -> Result<usize> {
    const IDENTITY: &str =
        "select system_identifier, 'public.entry'::regclass::oid from pg_control_system()";
    let before = group.at(1).sql(IDENTITY)?;
    group.yard.network().isolate(group.at(1).name())?;
    group.at(1).sql("insert into entry (number) values (-1)")?;
    group.terminate(1)?;
    group.yard.network().heal()?;
    let successor = group.launch(&user_data.replace(&volume.device, "/dev/vdb"), None)?;
    let machine = group.at(successor);
    group
        .yard
        .eventually(MESH_MAX, "status names the mount", || {
            let said =
                machine.shell("cloud-init status | grep done; pgaa-agent status 2>&1 || true")?;
            ensure!(
                said.contains("not mounted at /var/lib/postgresql"),
                "{said}"
            );
            Ok(())
        })?;
    volume.attach_late(machine)?;
    let servers = group.await_mesh(&[0, successor])?;
    group
        .yard
        .await_answer(&servers, "select number from entry where number < 0", "-1")?;
    ensure!(machine.sql(IDENTITY)? == before, "it was copied");
    super::application(machine, "delete from entry where number < 0")?;
    Ok(successor)
}

/// It reaches the bucket, but no member.
fn run_clone(
    group: &mut Group<'_>,
    original: usize,
    user_data: &str,
    volumes: [&BlankVolume; 2],
) -> Result<()> {
    let name = group.at(original).name().to_owned();
    group
        .yard
        .eventually(seconds(60), "it owns the backups", || {
            group
                .at(original)
                .shell(&format!("pgaa-agent backup owner --move-to {name}"))
                .map(drop)
        })?;
    await_restorable(group.yard, group.at(original))?;
    volumes[0].copy_to(volumes[1], group.at(original))?;
    let clone = group.yard.clone_with(&name, user_data)?.name().to_owned();
    for member in &group.listed {
        group.yard.network().cut(&clone, group.at(*member).name())?;
    }
    let clone = group.at(group.yard.machines().len() - 1);
    clone.attach(&volumes[1].device);
    clone.switch_on()?;
    group
        .yard
        .eventually(MESH_MAX, "the clone discards its WAL", || {
            ensure!(clone.sql("show archive_command")?.starts_with("/bin/true"));
            Ok(())
        })?;
    clone.sql("delete from entry; select pg_switch_wal()")?;
    group.yard.network().heal()?;
    group
        .yard
        .eventually(seconds(90), "the clone is quarantined", || {
            ensure!(clone.status()?.node.state == NodeState::Quarantined);
            Ok(())
        })?;
    clone.cut_power()
}

#[test]
fn two_sites_outlast_all_their_machines() -> Result<()> {
    play_with(0, String::new(), |yard| {
        let laptop = Laptop::new(yard)?;
        let (page, _server) = page_with_package(yard, &laptop)?;
        let page = page.with("replace_after_s=300", "replace_after_s=10")?;
        let [.., render, _] = page
            .with("10.77.0.11,10.77.0.12,10.77.0.13", "db.example.internal")?
            .commands::<12>()?;
        let [volume, copy] =
            ["volume", "copy"].map(|it| BlankVolume::create(&yard.directory().join(it)));
        let (volume, copy) = (volume?, copy?);
        laptop.follow(&render.replace(
            "--restore",
            &format!("--data-volume {} --restore", volume.device),
        ))?;
        let [fra, ams, par] =
            ["fra", "ams", "par"].map(|it| laptop.read(&format!("user-data-{it}")));
        // Only ams gets the volume.
        let (fra, ams, par) = (
            fra?.replace("/etc/pgaa/data-volume", "/etc/pgaa/unused"),
            ams?,
            par?,
        );
        let mut group = Group::new(yard)?;
        for (user_data, volume) in [(&fra, None), (&ams, Some(&volume)), (&par, None)] {
            group.launch(user_data, volume)?;
        }
        group.await_mesh(&[0, 1])?;
        let client = group.open("--site fra", "shop_fra")?;
        group.check(&client, &[0, 1])?;
        change_logins(&group, &client)?;

        let in_ams = move_volume(&mut group, &ams, &volume)?;
        group.check(&client, &[0, in_ams])?;
        group.at(0).shell("systemctl stop postgresql")?;
        group.terminate(0)?;
        let servers = [group.launch(&fra, None)?, in_ams];
        group.check(&client, &servers)?;
        group.terminate(2)?;
        let witness = group.launch(&par, None)?;
        group
            .yard
            .eventually(MESH_MAX, "the witness is replaced", || {
                let witnesses = group.at(in_ams).status()?.witnesses;
                ensure!(witnesses.len() == 1 && witnesses[0].name == group.at(witness).name());
                Ok(())
            })?;
        group.check(&client, &servers)?;
        run_clone(&mut group, in_ams, &ams, [&volume, &copy])?;

        group.lose(&client, &servers)?;
        volume.wipe()?;
        let servers = [
            group.launch(&fra, None)?,
            group.launch(&ams, Some(&volume))?,
        ];
        group.check(&client, &servers)?;

        let version = format!(
            "--stop {} main",
            group.at(servers[1]).shell("ls /etc/postgresql")?
        );
        let [start_over] = Section::of("nodes", "Start a machine over")?
            .with("--stop 17 main", &version)?
            .commands()?;
        follow(group.at(servers[1]), &start_over.replace("reboot", ""))?;
        group.at(servers[1]).reboot()?;
        group.check(&client, &servers)
    })
}
