//! `backup restore`, `backup diff`, `backup remove-copy`: the ways back, in this process and as the
//! owner of PostgreSQL's files, so that they work when no agent runs.

mod args;
mod dump;
mod mesh;
mod prove;
mod repository;
mod time;

pub use args::{PastArgs, RestoreCommand};
pub use dump::run_dump;
pub use repository::list_without_agent;

use super::args::{Global, Output};
use super::exit::{CommandFailure, Exit};
use super::render::lost as render;
use super::terminal::{new_page, print_text};
use super::{run_blocking, session};
use anyhow::{Context, anyhow};
use args::DiffArgs;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use nix::unistd::geteuid;
use pgaa_backup::restore::diff::{Sides, TableDifferences};
use pgaa_backup::restore::found::MeshRestoreRequest;
use pgaa_backup::restore::{
    RestorePurpose, RestoreRequest, RestoreSource, RestoredInstance, Scratch, discard_leftovers,
    restore_copy, scratch_root,
};
use pgaa_base::config::Settings;
use pgaa_core::restore::Target;
use pgaa_core::restore::found::Role;
use pgaa_core::restore::lost::LostReport;
use pgaa_core::restore::order::parents_first;
use pgaa_core::status::SCHEMA_VERSION;
use pgaa_core::text::count_noun;
use pgaa_postgres::Postgres;
use pgaa_postgres::instance::owner::Owner;
use serde_json::json;
use std::io::{self, BufRead, IsTerminal, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

/// Runs one of them.
pub fn run_command(global: &Global, command: RestoreCommand) -> Result<Exit, CommandFailure> {
    let settings = session::load_config(global)?.settings;
    match command {
        RestoreCommand::Restore { to, past, output } => {
            become_owner(&settings, Some(&to))?;
            run_blocking(restore_beside(&settings, to, &past, output.output))
        }
        RestoreCommand::RemoveCopy { directory } => {
            become_owner(&settings, None)?;
            remove_copy(&settings, &directory)
        }
        RestoreCommand::RemoveMesh { mesh, yes } => {
            become_owner(&settings, None)?;
            run_blocking(repository::remove_mesh(&settings, &mesh, yes))
        }
        RestoreCommand::Verify { scratch, output } => {
            become_owner(&settings, scratch.as_deref())?;
            run_blocking(prove::verify_backups(&settings, scratch, output.output))
        }
        RestoreCommand::Diff(arguments) => {
            become_owner(&settings, arguments.scratch.as_deref())?;
            run_blocking(run_diff(&settings, &arguments, None))
        }
        RestoreCommand::RecoverRows {
            diff: arguments,
            changed,
            yes,
        } => {
            become_owner(&settings, arguments.scratch.as_deref())?;
            run_blocking(run_diff(
                &settings,
                &arguments,
                Some(Recovery { changed, yes }),
            ))
        }
    }
}

/// `cluster restore`
pub fn run_cluster_restore(
    global: &Global,
    past: &PastArgs,
    join: bool,
    yes: bool,
) -> Result<Exit, CommandFailure> {
    let loaded = session::load_config(global)?;
    become_owner(&loaded.settings, None)?;
    let request = MeshRestoreRequest {
        role: if join { Role::Joiner } else { Role::Founder },
        source: parse_source(past)?,
        typed: past.target_time.clone(),
    };
    run_blocking(mesh::restore_mesh(&loaded, request, yes))
}

/// `cluster restore --abandon`
pub fn run_abandon(global: &Global, yes: bool) -> Result<Exit, CommandFailure> {
    let settings = session::load_config(global)?.settings;
    become_owner(&settings, None)?;
    mesh::abandon_restore(&settings, yes)
}

/// How `backup recover-rows` writes rows.
#[derive(Clone, Copy)]
struct Recovery {
    /// Whether changed rows are reset too.
    changed: bool,
    /// Whether to skip the confirmation.
    yes: bool,
}

/// Goes on as the owner of PostgreSQL's files: neither PostgreSQL nor pgBackRest runs as root. A
/// directory that only root can make is made before, for that owner.
fn become_owner(settings: &Settings, directory: Option<&Path>) -> Result<(), CommandFailure> {
    let owner = Owner::of(&settings.postgres.data_dir)
        .map_err(|error| CommandFailure::new(Exit::Permission, error.to_string()))?;
    if !geteuid().is_root() {
        return Ok(());
    }
    if let Some(directory) = directory {
        make_for(&owner, directory)?;
    }
    let program = std::env::current_exe().context("the path of this program is unknown")?;
    let mut command = owner.command(&program);
    command.args(std::env::args_os().skip(1));
    command.current_dir(std::env::current_dir().unwrap_or("/".into()));
    // `Owner::command` takes away what begins with PG.
    let ours = std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("PGAA_"));
    command.envs(ours).env(session::NOTICES_PRINTED, "1");
    Err(anyhow!(command.exec())
        .context(format!("can't switch to the user {}", owner.name))
        .into())
}

/// mkdir follows no link and takes nothing that is there.
fn make_for(owner: &Owner, directory: &Path) -> anyhow::Result<()> {
    if let Ok(found) = std::fs::symlink_metadata(directory) {
        // An empty directory that root has made for it, in a place where nobody else could swap it for another.
        let is_roots = |path: &Path| {
            std::fs::symlink_metadata(path).is_ok_and(|it| it.uid() == 0 && it.mode() & 0o022 == 0)
        };
        let is_empty = found.is_dir() && std::fs::read_dir(directory)?.next().is_none();
        if is_empty && directory.ancestors().all(is_roots) {
            owner.take_over(directory)?;
        }
        return Ok(());
    }
    // The directory's owner creates it.
    let able = owner.run_as(|| {
        std::fs::create_dir(directory)
            .and_then(|()| std::fs::remove_dir(directory))
            .is_ok()
    })?;
    if !able && directory.parent().is_some_and(Path::exists) {
        std::fs::create_dir(directory)
            .and_then(|()| owner.take_over(directory))
            .with_context(|| format!("{} can't be created", directory.display()))?;
    }
    Ok(())
}

fn parse_source(past: &PastArgs) -> Result<RestoreSource, CommandFailure> {
    Ok(RestoreSource {
        target: parse_target(
            "--target-time",
            past.target_time.as_deref().unwrap_or("latest"),
        )?,
        stanza: past.stanza.clone(),
        mesh: past.mesh.clone(),
    })
}

/// Reads the value of an option.
pub fn parse_target(option: &str, text: &str) -> Result<Target, CommandFailure> {
    if text == "latest" {
        return Ok(Target::Latest);
    }
    let now = pgaa_base::clock::Clocks::start().wall().0;
    let now = Timestamp::from_millisecond(now).context("this machine's clock")?;
    let read = time::parse_time(text, now, &TimeZone::system());
    let us = read.map_err(|why| CommandFailure::new(Exit::Usage, format!("{option}: {why}")))?;
    Ok(Target::Time(us))
}

fn print_progress(text: &str) {
    let _ = writeln!(io::stderr(), "{}", super::render::sanitize_text(text));
}

/// `backup restore`
async fn restore_beside(
    settings: &Settings,
    to: PathBuf,
    past: &PastArgs,
    output: Output,
) -> Result<Exit, CommandFailure> {
    let request = RestoreRequest {
        directory: to,
        purpose: RestorePurpose::Side,
        source: parse_source(past)?,
    };
    let side = restore_copy(settings, &request, &mut print_progress).await?;
    let manifest = side.scratch().manifest();
    let directory = side.scratch().directory().display().to_string();
    let address = side.address();
    let socket = address.socket_dir.display().to_string();
    let psql = format!(
        "psql -h {socket} -p {} -U {} -d {}",
        address.port, address.role, settings.policy.database
    );
    if output == Output::Json {
        let document = json!({
            "schema_version": SCHEMA_VERSION,
            "directory": directory,
            "socket_directory": socket,
            "port": address.port,
            "database": settings.policy.database,
            "stanza": manifest.stanza,
            "backup": manifest.backup,
            "recovered_to": manifest.recovered_to,
        });
        print_text(&format!("{document}\n"))?;
        return Ok(Exit::Ok);
    }
    let until = manifest
        .recovered_to
        .as_deref()
        .unwrap_or("the backup itself");
    print_text(&format!(
        "a copy of the database runs apart from the mesh; its last commit is of {until}\n\
         to look into it, as root or {owner}:\n  {psql}\n\
         what was lost since:\n  pgaa-agent backup diff --from {directory}\n\
         when it isn't needed any more:\n  pgaa-agent backup remove-copy {directory}\n",
        owner = Owner::of(&settings.postgres.data_dir).map_or("its owner".to_owned(), |o| o.name),
    ))?;
    Ok(Exit::Ok)
}

/// `backup remove-copy`
fn remove_copy(settings: &Settings, directory: &Path) -> Result<Exit, CommandFailure> {
    let scratch = Scratch::open(directory).map_err(anyhow::Error::from)?;
    let scratch = scratch.with_context(|| {
        format!(
            "{} was not made by pgaa-agent backup restore; nothing was removed",
            directory.display()
        )
    })?;
    match RestoredInstance::new(scratch, settings).discard()? {
        None => print_text("it is stopped and removed\n")?,
        Some(left) => print_text(&format!("it is stopped and removed; {left}\n"))?,
    }
    Ok(Exit::Ok)
}

/// `backup diff`, and `backup recover-rows`
async fn run_diff(
    settings: &Settings,
    arguments: &DiffArgs,
    recovery: Option<Recovery>,
) -> Result<Exit, CommandFailure> {
    if let Some(from) = &arguments.from {
        let scratch = Scratch::open(from).map_err(anyhow::Error::from)?;
        let scratch = scratch.with_context(|| {
            format!(
                "{} holds no copy; make one: pgaa-agent backup restore --to {}",
                from.display(),
                from.display()
            )
        })?;
        let mut side = RestoredInstance::new(scratch, settings);
        side.start().await?;
        return compare_with_live(settings, &side, arguments, recovery).await;
    }
    let above = match &arguments.scratch {
        Some(directory) => directory.clone(),
        None => scratch_root(settings),
    };
    discard_leftovers(settings, &above).await;
    let request = RestoreRequest {
        directory: above.join(format!("diff-{}", std::process::id())),
        purpose: RestorePurpose::Passing,
        source: parse_source(&arguments.past)?,
    };
    let work = async {
        let side = restore_copy(settings, &request, &mut print_progress).await?;
        compare_with_live(settings, &side, arguments, recovery).await
    };
    let done = tokio::select! {
        done = work => done,
        _ = tokio::signal::ctrl_c() => Err(CommandFailure::new(Exit::Degraded, "interrupted")),
    };
    // The finished work has released it.
    discard_leftovers(settings, &above).await;
    done
}

async fn compare_with_live(
    settings: &Settings,
    side: &RestoredInstance,
    arguments: &DiffArgs,
    recovery: Option<Recovery>,
) -> Result<Exit, CommandFailure> {
    let (past, live) = (side.postgres(), Postgres::new(settings));
    let sides = Sides {
        past: &past,
        live: &live,
    };
    let past_tables = past.rows.user_tables().await.map_err(anyhow::Error::from)?;
    let tables = select_tables(&live, &past_tables, &arguments.tables).await?;
    let mut compared = Vec::with_capacity(tables.len());
    for table in &tables {
        print_progress(&format!("comparing {table}"));
        compared.push(sides.compare(table, arguments.rows).await);
    }
    if arguments.tables.is_empty() {
        let live_tables = live.rows.user_tables().await.map_err(anyhow::Error::from)?;
        let dropped = past_tables
            .into_iter()
            .filter(|table| !live_tables.contains(table));
        compared.extend(dropped.map(TableDifferences::dropped));
    }
    let mut report = build_report(side, &compared);
    let (deleted, differing) = report.totals();
    if let Some(Recovery { changed, yes }) = recovery
        && (deleted > 0 || changed && differing > 0)
    {
        if !yes {
            confirm_recovery(&report, changed)?;
        }
        for table in &mut compared {
            sides.write_back(table, changed).await;
        }
        report.tables = compared.iter().map(|of| of.table.clone()).collect();
    }
    show_report(&report, arguments.output.output, recovery)?;
    Ok(exit_code(&report, recovery))
}

/// The tables by the names that were given, parents first. Those that are newer than the copy have lost nothing.
async fn select_tables(
    live: &Postgres,
    past: &[String],
    wanted: &[String],
) -> Result<Vec<String>, CommandFailure> {
    let known = live.rows.user_tables().await.map_err(anyhow::Error::from)?;
    let references = live.rows.references().await.map_err(anyhow::Error::from)?;
    let mut chosen = Vec::new();
    for name in wanted {
        let bare = |table: &&String| table.rsplit_once('.').is_some_and(|(_, bare)| bare == name);
        let fits: Vec<&String> = known
            .iter()
            .filter(|table| *table == name || bare(table))
            .collect();
        match fits.as_slice() {
            [one] if past.contains(one) => chosen.push((*one).clone()),
            [one] => {
                let text = format!("{one} did not exist at that time: name a later time");
                return Err(CommandFailure::new(Exit::Usage, text));
            }
            [] => {
                let text = format!(
                    "there is no replicated table {name}. If it was dropped, restore a copy from before, and dump \
                     the table there: pgaa-agent backup restore --help"
                );
                return Err(CommandFailure::new(Exit::Usage, text));
            }
            [..] => {
                let text = format!("several schemas have a table {name}: name it with its schema");
                return Err(CommandFailure::new(Exit::Usage, text));
            }
        }
    }
    if wanted.is_empty() {
        let (old, newer): (Vec<String>, Vec<String>) =
            known.into_iter().partition(|table| past.contains(table));
        for table in newer {
            print_progress(&format!(
                "{table} did not exist at that time: nothing to compare"
            ));
        }
        chosen = old;
    }
    Ok(parents_first(&chosen, &references))
}

fn build_report(side: &RestoredInstance, compared: &[TableDifferences]) -> LostReport {
    let manifest = side.scratch().manifest();
    LostReport {
        schema_version: SCHEMA_VERSION,
        target: manifest.target,
        recovered_to: manifest.recovered_to.clone(),
        stanza: manifest.stanza.to_string(),
        backup: manifest.backup.clone(),
        tables: compared.iter().map(|of| of.table.clone()).collect(),
    }
}

fn confirm_recovery(report: &LostReport, changed: bool) -> Result<(), CommandFailure> {
    if !io::stdin().is_terminal() {
        let text =
            "standard input is not a terminal: add --yes to insert the rows without confirmation";
        return Err(CommandFailure::new(Exit::Usage, text));
    }
    let mut page = new_page();
    render::write_report(&mut page, report);
    let (deleted, differing) = report.totals();
    let also = if changed {
        format!(", and sets {differing} to what they were")
    } else {
        String::new()
    };
    let rows = count_noun(deleted, "row", "rows");
    print_text(&format!(
        "{}\nThis inserts {rows} again{also}. Triggers fire, and all nodes get them.\n\
         Type yes to go on: ",
        page.into_text()
    ))?;
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    match line.trim() {
        "yes" => Ok(()),
        _ => Err(CommandFailure::new(Exit::Degraded, "nothing was written")),
    }
}

fn show_report(
    report: &LostReport,
    output: Output,
    recovery: Option<Recovery>,
) -> Result<(), CommandFailure> {
    if output == Output::Json {
        let json = serde_json::to_string(report).context("the report")?;
        print_text(&format!("{json}\n"))?;
        return Ok(());
    }
    let mut page = new_page();
    render::write_report(&mut page, report);
    if recovery.is_none() && report.totals() != (0, 0) {
        render::write_advice(&mut page);
    }
    print_text(&page.into_text())?;
    Ok(())
}

/// As diff(1): 0 when nothing was lost, or all of it was written back.
fn exit_code(report: &LostReport, recovery: Option<Recovery>) -> Exit {
    let deleted_only = recovery.is_some_and(|recovery| !recovery.changed);
    let whole = report.tables.iter().all(|table| {
        let back = table.written.unwrap_or_default();
        let open = |lost: u64, back: u64| lost > back;
        table.problem.is_none()
            && !open(table.deleted, back.inserted)
            && (deleted_only || !open(table.changed, back.updated))
    });
    if whole { Exit::Ok } else { Exit::Degraded }
}
