//! The command line: arguments in, text and an exit code out.
//!
//! Knows no SQL and no wire types; what an agent says and does comes through `control::client`.

mod acting;
mod args;
mod backup;
mod cloud_init;
mod config;
mod conflicts;
mod container;
mod doctor;
mod duration;
mod exit;
mod help;
mod incidents;
mod local;
mod reading;
#[cfg(test)]
mod reference;
pub mod render;
mod restore;
mod session;
mod terminal;
mod upgrade;
mod verify;
mod wait;

pub use exit::Exit;

use crate::demo;
use anyhow::Context;
use args::{
    BackupCommand, BootstrapArgs, BootstrapCommand, Cli, CloudInitCommand, ClusterCommand, Command,
    ConflictCommand, Decision, DemoArgs, DemoCommand, Global, NodeCommand, Output, OutputArg,
    SchemaCommand, UpgradeCommand,
};
use clap::FromArgMatches;
use exit::CommandFailure;
use log::LevelFilter;
use pgaa_core::verify::{ComparisonRequest, RepairMode};
use pgaa_daemon as daemon;
use pgaa_daemon::container::{environment, remedies};
use pgaa_network::control::{Act, ConfigAct};
use pgaa_network::telemetry;
use pgaa_network::telemetry::Systemd;
use reading::ReportView;
use std::future::Future;
use std::io::Write;
use std::process::ExitCode;
use tokio::runtime;

/// Runs one command. The caller exits with what this returns.
pub fn main() -> ExitCode {
    pgaa_base::failpoint::shorten_timers_if_asked();
    let parsed = help::grouped_command().try_get_matches();
    let cli = match parsed.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version come as errors too; they go to standard output.
            let code = if error.use_stderr() {
                Exit::Usage
            } else {
                Exit::Ok
            };
            let _ = error.print();
            return code.into();
        }
    };
    match dispatch_command(cli.global, cli.command) {
        Ok(exit) => exit.into(),
        Err(CommandFailure { exit, mut text }) => {
            if session::is_container() {
                text = remedies::translate_for_container(&text);
            }
            if !text.is_empty() {
                let _ = writeln!(std::io::stderr(), "pgaa-agent: {text}");
            }
            exit.into()
        }
    }
}

/// Drives a future on this thread: one question to an agent needs no more.
fn run_blocking<T>(
    work: impl Future<Output = Result<T, CommandFailure>>,
) -> Result<T, CommandFailure> {
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("the event loop can't be started")?;
    runtime.block_on(work)
}

fn dispatch_command(global: Global, command: Command) -> Result<Exit, CommandFailure> {
    let g = &global;
    match command {
        Command::Run => run_daemon(g),
        Command::Container {
            detect_sidecar: true,
            ..
        } if environment::is_sidecar(&session::config_sources(g)) => run_daemon(g),
        Command::Container { server_options, .. } => {
            run_blocking(container::run_node(g, &server_options))
        }
        Command::Status {
            watch: true,
            output,
        } => run_blocking(reading::watch_status(g, output.output)),
        Command::Status {
            watch: false,
            output,
        } => run_blocking(reading::show_report(g, ReportView::Status, output.output)),
        Command::Topology(OutputArg { output }) => {
            run_blocking(reading::show_report(g, ReportView::Topology, output))
        }
        Command::Locks(OutputArg { output }) => {
            run_blocking(reading::show_report(g, ReportView::Locks, output))
        }
        Command::Doctor(arguments) => run_blocking(doctor::run_doctor(g, arguments)),
        Command::Clock(OutputArg { output }) => run_blocking(reading::show_clock(g, output)),
        Command::Events {
            since,
            follow,
            output,
        } => run_blocking(reading::show_events(g, since, follow, output.output)),
        Command::Wait { goal, timeout } => run_blocking(wait::run_wait(g, goal, timeout)),
        Command::Verify {
            tables,
            no_throttle,
            repair,
            dry_run,
            from,
            resume,
            output,
        } => {
            let repair_mode = match (repair, dry_run) {
                (false, _) => RepairMode::Off,
                (true, true) => RepairMode::DryRun,
                (true, false) => RepairMode::On,
            };
            let request = ComparisonRequest {
                tables,
                eager: no_throttle,
                repair_mode,
                from,
                resume,
            };
            run_blocking(verify::run_verify(g, request, output.output))
        }
        Command::Backup(BackupCommand::Restore(command)) => {
            log_to_stderr(g)?;
            restore::run_command(g, command)
        }
        Command::Backup(BackupCommand::Keep(command)) => {
            run_blocking(backup::run_backup(g, command))
        }
        Command::Cluster(ClusterCommand::Restart { all }) => {
            run_blocking(config::restart::restart_cluster(g, all))
        }
        Command::Cluster(ClusterCommand::RotateKeys { force, routine, ca }) => {
            let ca = ca.as_deref().map(acting::ca_text).transpose()?;
            let act = Act::RotateKeys { force, routine, ca };
            run_blocking(acting::run_act(g, act, Output::Text))
        }
        Command::Cluster(ClusterCommand::Restore {
            past,
            join,
            abandon,
            yes,
        }) => {
            log_to_stderr(g)?;
            if abandon {
                return restore::run_abandon(g, yes);
            }
            restore::run_cluster_restore(g, &past, join, yes)
        }
        Command::Dump => restore::run_dump(g),
        Command::Conflict(command) => run_conflict_command(g, command),
        Command::Node(command) => run_node_command(g, command),
        Command::Home(args::HomeCommand::Move { node, site, force }) => {
            run_blocking(acting::run_act(
                g,
                Act::HomeMove {
                    node: node.unwrap_or_default(),
                    site,
                    force,
                },
                Output::Text,
            ))
        }
        Command::Bootstrap(arguments) => run_blocking(run_bootstrap_command(g, arguments)),
        Command::Config(command) => config::run_config(g, command),
        Command::Connection(OutputArg { output }) => run_blocking(acting::run_act(
            g,
            Act::Config(ConfigAct::Connection),
            output,
        )),
        Command::Balancer { file, site } => run_blocking(config::print_balancer(
            g,
            ConfigAct::Balancer { file, site },
        )),
        Command::Prometheus { balancer } => {
            let act = match balancer.is_empty() {
                true => ConfigAct::ScrapeJob,
                false => ConfigAct::ScrapeJobThrough(balancer),
            };
            run_blocking(acting::run_act(g, Act::Config(act), Output::Text))
        }
        Command::Token(command) => run_blocking(acting::run_token(g, command)),
        Command::Sequences(command) => run_blocking(acting::run_sequences(g, command)),
        Command::Schema(SchemaCommand::Log { limit, output }) => {
            run_blocking(acting::run_act(g, Act::SchemaLog { limit }, output.output))
        }
        Command::Schema(SchemaCommand::Check(OutputArg { output })) => {
            run_blocking(acting::run_act(g, Act::SchemaCheck, output))
        }
        Command::Schema(SchemaCommand::AllowWithout { node }) => run_blocking(acting::run_act(
            g,
            Act::SchemaAllowWithout { node },
            Output::Text,
        )),
        Command::Upgrade(UpgradeCommand::Check { database, output }) => {
            upgrade::run_check(&database, output.output)
        }
        Command::CloudInit(CloudInitCommand::Render(arguments)) => {
            cloud_init::render_user_data(&arguments)
        }
        Command::CloudInit(CloudInitCommand::Current(arguments)) => {
            run_blocking(cloud_init::print_current(g, &arguments))
        }
        Command::Image(command) => local::run_image(g, command),
        Command::Completion { shell } => local::print_completion(shell),
        Command::Man { dir } => local::write_man_pages(dir.as_deref()),
        Command::Provision { before_start } => {
            log_to_stderr(g)?;
            match before_start {
                Some(instance) => local::before_start(g, &instance),
                None => local::run_provision(g),
            }
        }
        Command::SelfTest => {
            log_to_stderr(g)?;
            // On a node, test the PostgreSQL version that the node runs, even if a newer one is installed.
            let bin_dir = session::load_config(g)
                .ok()
                .map(|it| it.settings.postgres.bin_dir);
            run_blocking(async { Ok(demo::self_test::run(bin_dir).await.map(|()| Exit::Ok)?) })
        }
        Command::Demo(arguments) => {
            log_to_stderr(g)?;
            run_blocking(run_demo(arguments))
        }
    }
}

/// `node`
fn run_node_command(global: &Global, command: NodeCommand) -> Result<Exit, CommandFailure> {
    let act = match command {
        NodeCommand::List(OutputArg { output }) => {
            return run_blocking(reading::show_report(global, ReportView::Nodes, output));
        }
        NodeCommand::Leave { force } => Act::Leave { force },
        NodeCommand::Remove {
            node,
            force,
            compromised,
        } => Act::Forget {
            node,
            force,
            compromised,
        },
        NodeCommand::Reinit { node } => Act::Rejoin { node },
        NodeCommand::Restart { force } => {
            return run_blocking(config::restart::restart_this_node(global, force));
        }
        NodeCommand::AllowWithoutModule => Act::Config(ConfigAct::AllowWithoutModule),
        NodeCommand::Drain { before_stop } => {
            if let Some(instance) = before_stop
                && !local::is_ours(global, &instance)?
            {
                return Ok(Exit::Ok);
            }
            Act::Drain
        }
    };
    run_blocking(acting::run_act(global, act, Output::Text))
}

/// `conflict`
fn run_conflict_command(global: &Global, command: ConflictCommand) -> Result<Exit, CommandFailure> {
    match command {
        ConflictCommand::List(arguments) => {
            run_blocking(conflicts::run_conflicts(global, arguments))
        }
        ConflictCommand::Incident(command) => {
            let (act, output) = command.into_act();
            run_blocking(acting::run_act(global, act, output))
        }
        ConflictCommand::Purge(conflicts::PurgeArgs {
            older_than,
            dry_run,
            output,
        }) => run_blocking(acting::run_act(
            global,
            Act::Purge {
                older_than,
                dry_run,
            },
            output.output,
        )),
        ConflictCommand::Decide { conflict, decision } => {
            let apply_remote = decision == Decision::ApplyRemote;
            let decide = Act::DecideConflict {
                conflict,
                apply_remote,
            };
            run_blocking(acting::run_act(global, decide, Output::Text))
        }
        ConflictCommand::SkipTransaction {
            node,
            transaction,
            output,
        } => {
            let skip = Act::SkipTransaction { node, transaction };
            run_blocking(acting::run_act(global, skip, output.output))
        }
    }
}

/// `bootstrap`
async fn run_bootstrap_command(
    global: &Global,
    arguments: BootstrapArgs,
) -> Result<Exit, CommandFailure> {
    match arguments.command {
        Some(BootstrapCommand::Vote(command)) => acting::run_vote(global, command).await,
        None => acting::run_bootstrap(global, arguments.voted_for, arguments.yes).await,
    }
}

/// `run`
fn run_daemon(global: &Global) -> Result<Exit, CommandFailure> {
    let loaded = session::load_config(global)?;
    let level = match global.verbose {
        0 => None,
        1 => Some(LevelFilter::Debug),
        _ => Some(LevelFilter::Trace),
    };
    let settings = &loaded.settings;
    telemetry::init_log(
        level.unwrap_or(settings.log.level),
        settings.node.name.as_str(),
    )?;
    for warning in &loaded.warnings {
        log::warn!("{warning}");
    }
    match daemon::run(
        &session::config_sources(global),
        loaded,
        level,
        &Systemd::new(),
    ) {
        Ok(daemon::Ending::Stopped) => Ok(Exit::Ok),
        Ok(daemon::Ending::StartOver) => local::start_over(global),
        // systemd does not start it again then: see RestartPreventExitStatus= in the unit.
        Err(error) if error.is::<daemon::Misconfigured>() => Err(CommandFailure::new(
            Exit::Configuration,
            format!("{error:#}"),
        )),
        Err(error) => Err(error.into()),
    }
}

/// `demo`
async fn run_demo(arguments: DemoArgs) -> Result<Exit, CommandFailure> {
    match arguments.command {
        None => demo::run_interactive(arguments.nodes, arguments.sites).await?,
        Some(DemoCommand::Up {
            nodes,
            sites,
            dir,
            output,
        }) => {
            demo::run_up(nodes, sites, dir.as_deref(), output.output == Output::Json).await?;
        }
        Some(DemoCommand::Add { dir, output }) => {
            demo::run_add(&dir, output.output == Output::Json).await?;
        }
        Some(DemoCommand::Down { dir }) => demo::run_down(&dir).await?,
    }
    Ok(Exit::Ok)
}

/// Sets the log up for a command that isn't the daemon.
fn log_to_stderr(global: &Global) -> Result<(), CommandFailure> {
    let level = match global.verbose {
        0 => LevelFilter::Warn,
        1 => LevelFilter::Info,
        2 => LevelFilter::Debug,
        _ => LevelFilter::Trace,
    };
    Ok(telemetry::init_log(level, "")?)
}
