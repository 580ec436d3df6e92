//! The manual's procedures, with the commands that its pages print.

mod autoscaling;
mod backups;
mod client;
mod configuration;
mod feeds;
mod in_place;
mod install;
mod lifetime;
mod new_machines;
mod nodes;
mod page;
mod production;
mod release_notes;
mod s3;
mod uninstall;
mod updates;

use crate::machine::Machine;
use crate::seconds;
use crate::yard::{Yard, play_with};
use anyhow::{Context, Result, ensure};
use page::Section;
use pgaa_core::status::BackupReport;
use pgaa_harness::cluster::built_agent;
use pgaa_harness::command::{clean, run};
use s3::S3;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const PASSWORD: &str = "it's a:secret";

/// The sites' roles have passwords of their own.
fn password_of(role: &str) -> String {
    let site = role.strip_prefix("shop_").unwrap_or_default();
    format!("{PASSWORD}{site}")
}

/// What the manual's examples have.
const EXAMPLE_TIME: &str = "2026-11-21 20:10:00";
const EXAMPLE_TOKEN: &str = "pgaa1....";

const MESH_MAX: Duration = Duration::from_secs(180);
const NOTES: &str = "select string_agg(note, ' ' order by note) from orders";

/// The administrator's own computer.
struct Laptop {
    directory: PathBuf,
    s3: S3,
}

impl Laptop {
    /// With the files that the manual expects.
    fn new(yard: &mut Yard) -> Result<Laptop> {
        let s3 = S3::start(yard)?;
        let directory = yard.directory().join("laptop");
        fs::create_dir(&directory)?;
        let example =
            Section::of("backup", "Configure")?.with("s3.eu-central-1.amazonaws.com", s3::NAME)?;
        let settings = example.with("AKIAEXAMPLE", &s3.key_id)?.toml()?;
        let for_tests = "uri_style = \"path\"\narchive_timeout_s = 5\n";
        fs::write(directory.join("backup.toml"), settings + for_tests)?;
        fs::write(directory.join("backup-key"), &s3.secret)?;
        fs::write(directory.join("password"), format!("{PASSWORD}\n"))?;
        for site in ["fra", "ams"] {
            let file = directory.join(format!("user-data-{site}.password"));
            fs::write(file, password_of(&format!("shop_{site}")))?;
        }
        // The disks of those who test are full enough.
        yard.provide(
            "etc/pgaa/agent.d/disk.toml",
            "[slots]\nreserve_percent = 2\n",
        );
        if has_one_writer() {
            yard.provide(
                "etc/pgaa/agent.d/writes.toml",
                &Section::of("home", "Choose a mode")?.toml()?,
            );
        }
        Ok(Laptop { directory, s3 })
    }

    fn follow(&self, block: &str) -> Result<String> {
        let agent = built_agent()?;
        let path = format!(
            "{}:/usr/bin:/bin",
            agent.parent().context("no directory")?.display()
        );
        run(clean("bash")
            .args(["-euc", block])
            .env("PATH", path)
            .current_dir(&self.directory))
    }

    fn read(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.directory.join(name))?)
    }

    /// Follows a block that writes the file `user-data`.
    fn user_data(&self, block: &str) -> Result<String> {
        self.follow(block)?;
        self.read("user-data")
    }

    /// Copies the backups' secrets to a machine, and returns the command that configures backups in a running mesh.
    fn backup_command(&self, machine: &Machine) -> Result<String> {
        self.follow("openssl rand -base64 32 >backup-cipher")?;
        for name in ["backup-key", "backup-cipher"] {
            machine.run(
                "sh",
                &[
                    "-c",
                    "printf %s \"$1\" >\"/root/$2\"",
                    "write",
                    &self.read(name)?,
                    name,
                ],
            )?;
        }
        let endpoint = format!(
            "{} backup.uri_style=path backup.archive_timeout_s=5",
            s3::NAME
        );
        let section =
            Section::of("backup", "Configure")?.with("s3.eu-central-1.amazonaws.com", &endpoint)?;
        let [_, command] = section.with("AKIAEXAMPLE", &self.s3.key_id)?.commands()?;
        Ok(command)
    }

    fn new_token(&self) -> Result<String> {
        let [token, ..] = Section::of("install", "Three machines by hand")?.commands::<3>()?;
        self.follow(&token)
    }
}

/// Plays a scenario on three machines that have the table `orders`, and take backups from their first boot.
fn play_backed_up(scenario: impl FnOnce(&mut Yard, &Laptop) -> Result<()>) -> Result<()> {
    play_with(0, String::new(), |yard| {
        let laptop = Laptop::new(yard)?;
        let [render, _] = Section::of("backup", "Configure")?.commands()?;
        let user_data = laptop.user_data(&render)?;
        (0..3).try_for_each(|_| yard.add_with(&user_data))?;
        yard.switch_on()?;
        open_shop(yard, &yard.each::<3>()?)?;
        await_restorable(yard, &yard.machines()[0])?;
        scenario(yard, &laptop)
    })
}

/// The command of backup.md that writes the user-data, with the `--restore` options of one of its sections.
fn restore_command(heading: &str) -> Result<String> {
    let [block, _] = Section::of("backup", "Configure")?.commands()?;
    let start = block.find("pgaa-agent").context("nothing is rendered")?;
    let section = Section::of("backup", heading)?;
    let options = section.options("--restore")?;
    Ok(block[start..].replace(">user-data", &format!("{options} >user-data")))
}

/// The command that writes `drill-user-data` for this time.
fn drill_command(moment: &str) -> Result<String> {
    let section = Section::of("backup", "A drill")?;
    let mesh = "--bootstrap-expect 3 --seeds 10.77.0.11,10.77.0.12,10.77.0.13";
    Ok(restore_command("A drill")?
        .replace(mesh, section.options("--bootstrap-expect")?)
        .replace("20m ago", moment)
        .replace(">user-data", ">drill-user-data"))
}

/// Waits for the mesh, and creates the table.
fn open_shop(yard: &Yard, among: &[&Machine]) -> Result<()> {
    yard.await_mesh(MESH_MAX, among)?;
    application(
        among[0],
        "create table orders (id serial primary key, note text not null)",
    )?;
    yard.await_answer(among, "select count(*) from orders", "0")
        .map(drop)
}

/// `ONE_WRITER=1` plays the procedures with one writer and two copies.
fn has_one_writer() -> bool {
    std::env::var_os("ONE_WRITER").is_some()
}

/// The address at which an application on this machine writes.
fn writer(machine: &Machine) -> Result<String> {
    for _ in 0..120 {
        let report = has_one_writer().then(|| machine.status().ok()).flatten();
        let Some(report) = report.filter(|it| it.home.is_reader(it.answered_by.node)) else {
            return Ok("127.0.0.1".to_owned());
        };
        let home = report
            .members
            .iter()
            .find(|it| Some(it.node) == report.home.mesh);
        if let Some(endpoints) = home.and_then(|it| it.endpoints) {
            return Ok(endpoints.postgres.ip().to_string());
        }
        std::thread::sleep(Duration::from_millis(250));
    }
    anyhow::bail!("{} knows no home", machine.name())
}

/// Runs SQL as the application's role, with its password.
fn application(machine: &Machine, statements: &str) -> Result<String> {
    let host = writer(machine)?;
    let psql = [
        "psql",
        "-XqAt",
        "-v",
        "ON_ERROR_STOP=1",
        "-h",
        &host,
        "-U",
        "shop",
        "shop",
        "-c",
        statements,
    ];
    machine.run(
        "env",
        &[&[&*format!("PGPASSWORD={PASSWORD}")][..], &psql].concat(),
    )
}

/// Each machine inserts a row with its name and this number. `notes` is what all must have then.
fn order(yard: &Yard, among: &[&Machine], number: u32, notes: &str) -> Result<()> {
    for machine in among {
        application(
            machine,
            &format!(
                "insert into orders (note) values ('{number}{}')",
                machine.name()
            ),
        )?;
    }
    yard.await_answer(among, NOTES, notes).map(drop)
}

fn backups(machine: &Machine) -> Result<BackupReport> {
    machine
        .status()?
        .backup
        .context("status says nothing of backups")
}

/// Waits until `backup list` has the present moment of this mesh, and returns that.
fn await_restorable(yard: &Yard, machine: &Machine) -> Result<String> {
    let listing = || -> Result<serde_json::Value> {
        Ok(serde_json::from_str(
            &machine.run("pgaa-agent", &["backup", "list", "-o", "json"])?,
        )?)
    };
    let own_until = || {
        let listing = listing()?;
        let mut meshes = listing["meshes"].as_array().into_iter().flatten();
        let own = meshes.find(|mesh| mesh["relation"] == "own");
        let last = own.and_then(|own| own["windows"].as_array()?.last()?["until"].as_i64());
        last.with_context(|| format!("no window in {listing}"))
    };
    yard.eventually(MESH_MAX, "the mesh has a backup", || own_until().map(drop))?;
    let now = machine.sql("select now(), ceil(extract(epoch from now()) * 1000)")?;
    let (time, ms) = now.split_once('|').context("no time")?;
    yard.eventually(seconds(60), "the present can be restored", || {
        ensure!(own_until()? >= ms.parse()?);
        Ok(())
    })?;
    Ok(time.to_owned())
}

/// The codes of the findings that are no notices. The machines have no time source.
fn problems(machine: &Machine) -> Result<Vec<String>> {
    let findings = machine.status()?.findings.into_iter();
    let problems = findings
        .filter(|it| it.severity > pgaa_core::finding::Health::Ok && !it.code.starts_with("clock"));
    Ok(problems
        .map(|it| format!("{}: {}", it.code, it.text))
        .collect())
}

fn await_no_problems(yard: &Yard, among: &[&Machine]) -> Result<()> {
    let is_well = |machine: &&Machine| {
        let problems = problems(machine)?;
        ensure!(problems.is_empty(), "{}: {problems:?}", machine.name());
        crate::booted::is_sound(machine)
    };
    yard.eventually(seconds(60), "no problem is left", || {
        among.iter().try_for_each(is_well)
    })
    .map(drop)
}
