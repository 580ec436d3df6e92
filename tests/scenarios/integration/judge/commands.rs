//! The judge of hand-overs: an operator's command overlaps a fault, while each site's application reads, modifies and writes its own rows
//! through the printed balancer.
//!
//! Every commit that has returned must stay, with the rows that follow from it. There is one exception: without copies, a fault may cut an
//! application off from the server that it was writing on. Then `status` must show an incident.

use super::seeds;
use crate::hand_over::two_sites::{Load, Routing, TwoSites, play};
use crate::home::HOME_MODE;
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::time::Mono;
use pgaa_harness::tenants::{RESET, TenantLog};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::thread::{self, sleep};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Command {
    NodeRestart,
    ClusterRestart,
    Drain,
    HomeMove,
    /// As in an upgrade of the package.
    AgentRestart,
    /// It restarts all agents within their processes.
    ConfigSet,
    /// To the other mode. The way back follows the fault.
    ModeChange,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Without a drain.
    CleanStop,
    Crash,
    AgentKilled,
    Frozen,
    /// The server reaches nobody, not even its site's balancer.
    Unplugged,
    SiteCut,
    /// Only the link between the two servers.
    LinkCut,
    WitnessCut,
    /// A lock keeps the server from applying the other site's changes.
    Backlog,
}

const COMMANDS: [Command; 7] = {
    use Command::{
        AgentRestart, ClusterRestart, ConfigSet, Drain, HomeMove, ModeChange, NodeRestart,
    };
    [
        NodeRestart,
        ClusterRestart,
        Drain,
        HomeMove,
        AgentRestart,
        ConfigSet,
        ModeChange,
    ]
};

const FAULTS: [Fault; 9] = {
    use Fault::{
        AgentKilled, Backlog, CleanStop, Crash, Frozen, LinkCut, SiteCut, Unplugged, WitnessCut,
    };
    [
        CleanStop,
        Crash,
        AgentKilled,
        Frozen,
        Unplugged,
        SiteCut,
        LinkCut,
        WitnessCut,
        Backlog,
    ]
};

/// The command and the fault each concern the server of one site.
#[derive(Debug, Clone, Copy)]
struct Round {
    routing: Routing,
    command: (Command, usize),
    fault: (Fault, usize),
    /// When each begins.
    delays_ms: [u64; 2],
    outage_ms: u64,
}

impl Round {
    fn draw(seed: u64) -> Result<Round> {
        let mut random = StdRng::seed_from_u64(seed);
        let routings = [
            Routing::BySite,
            Routing::BySite,
            Routing::Older,
            Routing::OneHome,
        ];
        Ok(Round {
            routing: *routings.choose(&mut random).context("no routing")?,
            command: (
                *COMMANDS.choose(&mut random).context("no command")?,
                random.random_range(0..2),
            ),
            fault: (
                *FAULTS.choose(&mut random).context("no fault")?,
                random.random_range(0..2),
            ),
            delays_ms: [random.random_range(0..3000), random.random_range(0..4000)],
            outage_ms: random.random_range(1000..10_000),
        })
    }

    /// Could the fault cut this site's application off from a server that had unsent commits of it?
    fn excuses(&self, sites: &TwoSites<'_>, site: usize, log: &TenantLog, began: Mono) -> bool {
        let (fault, victim) = self.fault;
        let wrote_on = |server: usize| {
            let is_near = |at: Mono| at.since(began).max(began.since(at)) < seconds(3);
            log.commits
                .iter()
                .any(|it| it.server == sites.servers[server].address() && is_near(it.at))
        };
        match fault {
            Fault::Crash | Fault::Frozen | Fault::Unplugged => wrote_on(victim),
            Fault::SiteCut => wrote_on(1 - site),
            // An older file takes the other site's server as soon as its own doesn't answer.
            Fault::AgentKilled => self.routing == Routing::Older && wrote_on(victim),
            // To the other server, a restart of the agent without a hand-over looks like a crash.
            Fault::LinkCut => {
                self.routing == Routing::Older && self.command.0 == Command::AgentRestart
            }
            Fault::CleanStop | Fault::WitnessCut | Fault::Backlog => false,
        }
    }
}

#[test]
fn no_commit_is_lost_unnoticed_where_every_node_writes() -> Result<()> {
    run_rounds(false)
}

#[test]
fn no_commit_is_lost_with_one_writer() -> Result<()> {
    run_rounds(true)
}

/// Runs the seeds on one mesh, and on a new one after each failure.
fn run_rounds(has_one_writer: bool) -> Result<()> {
    let (mut seeds, mut failed) = (seeds(0..3)?.peekable(), Vec::new());
    while seeds.peek().is_some() {
        let mut current = None;
        let outcome = play(if has_one_writer { HOME_MODE } else { "" }, |sites| {
            seeds.try_for_each(|seed| {
                current = Some(seed);
                let (round, began) = (Round::draw(seed)?, sites.clocks.mono());
                let outcome = run_round(sites, round, seed, has_one_writer);
                let verdict = outcome
                    .as_ref()
                    .map_or_else(|error| format!("FAILED: {error:#}"), Clone::clone);
                let took = sites.clocks.mono().since(began).as_secs();
                println!(
                    "seed {seed}: {took} s, {round:?}: {}",
                    verdict.replace('\n', " ")
                );
                outcome.map(drop)
            })
        });
        if let Err(error) = outcome {
            failed.push(current.ok_or(error)?);
        }
    }
    ensure!(
        failed.is_empty(),
        "these seeds failed: {failed:?}. JUDGE_SEEDS=N..M repeats them"
    );
    Ok(())
}

/// Returns a description of the outcome.
fn run_round(
    sites: &TwoSites<'_>,
    round: Round,
    seed: u64,
    has_one_writer: bool,
) -> Result<String> {
    let load = sites.start_load(round.routing)?;
    let (succeeded, began) = thread::scope(|scope| {
        let fault = scope.spawn(|| {
            sleep(Duration::from_millis(round.delays_ms[1]));
            inject(sites, round.fault, Duration::from_millis(round.outage_ms))
        });
        sleep(Duration::from_millis(round.delays_ms[0]));
        let succeeded =
            sites.with_restarts(|| run_command(sites, round.command, seed, has_one_writer))??;
        anyhow::Ok((
            succeeded,
            fault.join().ok().context("the fault has panicked")??,
        ))
    })?;
    let recovered = await_recovery(sites, &load, round, has_one_writer);
    let logs = load.stop()?;
    sites.await_rest()?;
    let mut verdict = "ok";
    for (site, log) in logs.iter().enumerate() {
        let Err(damage) = sites.check(log) else {
            continue;
        };
        ensure!(
            (!has_one_writer || round.command.0 == Command::ModeChange)
                && round.excuses(sites, site, log, began),
            "{damage:#}; {log}; the fault began at {began:?}"
        );
        let is_shown = |_: &_| {
            sites
                .servers
                .iter()
                .try_for_each(|it| it.tells("late_commits", "former home"))
        };
        sites
            .cluster
            .eventually(seconds(20), "the loss is an incident", is_shown)
            .context(damage)?;
        verdict = "ok, with an incident";
    }
    // An application whose counter has gone back stays broken.
    if verdict == "ok" {
        recovered?;
    }
    sites.servers[0].order(&["conflict", "accept", "--all"])?;
    sites.write(RESET)?;
    let command = if succeeded { "succeeded" } else { "failed" };
    Ok(format!(
        "the command {command}; {}; {}: {verdict}",
        logs[0], logs[1]
    ))
}

/// Waits until both sites write again, each on the server that it should.
fn await_recovery(
    sites: &TwoSites<'_>,
    load: &Load,
    round: Round,
    has_one_writer: bool,
) -> Result<()> {
    sites
        .cluster
        .eventually(RECOVERY_MAX * 2, "the servers replicate", |it| {
            it.assembled_among(&sites.servers)
        })?;
    if round.command.0 == Command::ModeChange {
        sites
            .cluster
            .eventually(RECOVERY_MAX, "the mode is changed back", |_| {
                let said = sites.servers[0]
                    .ask_within(180, &["config", "set", mode_setting(has_one_writer)])?;
                ensure!(said.status.success(), "{said:?}");
                Ok(())
            })?;
    }
    let has_own_homes = !has_one_writer && round.routing != Routing::OneHome;
    let are_back = |_: &_| {
        if sites
            .servers
            .iter()
            .any(|it| it.tells("late_commits", "").is_ok())
            && (!has_one_writer || round.command.0 == Command::ModeChange)
        {
            return Ok(());
        }
        let found = [load.tenants[0].server()?, load.tenants[1].server()?];
        let wanted = if has_own_homes {
            sites.servers.map(|it| it.address())
        } else {
            [found[0]; 2]
        };
        ensure!(found == wanted, "they write on {found:?}");
        Ok(())
    };
    sites
        .cluster
        .eventually(RECOVERY_MAX, "both sites write where they should", are_back)
        .map(drop)
}

fn mode_setting(has_one_writer: bool) -> &'static str {
    if has_one_writer {
        "writes.mode=home"
    } else {
        "writes.mode=any"
    }
}

/// Returns whether it has succeeded. Beside a fault it may fail.
fn run_command(
    sites: &TwoSites<'_>,
    (command, site): (Command, usize),
    seed: u64,
    has_one_writer: bool,
) -> Result<bool> {
    let (server, setting) = (
        sites.servers[site],
        format!("network.drain_s={}", 4 + seed % 3),
    );
    let arguments: &[&str] = match command {
        Command::NodeRestart => &["node", "restart"],
        Command::ClusterRestart => &["cluster", "restart"],
        Command::Drain => &["node", "drain"],
        Command::HomeMove => &["home", "move", server.name()],
        Command::ConfigSet => &["config", "set", &setting],
        Command::ModeChange => &["config", "set", mode_setting(!has_one_writer)],
        Command::AgentRestart => {
            let _alone = sites.lifecycles[site].lock();
            return server
                .stop_agent()
                .and_then(|()| server.start_agent())
                .map(|()| true);
        }
    };
    Ok(server.ask_within(180, arguments)?.status.success())
}

/// Returns when the fault began.
fn inject(sites: &TwoSites<'_>, (fault, site): (Fault, usize), outage: Duration) -> Result<Mono> {
    let (server, net) = (sites.servers[site], &sites.cluster.net);
    let concerns_processes = matches!(
        fault,
        Fault::CleanStop | Fault::Crash | Fault::AgentKilled | Fault::Frozen
    );
    let _alone = concerns_processes.then(|| sites.lifecycles[site].lock());
    let began = sites.clocks.mono();
    match fault {
        Fault::CleanStop => server.stop_postgres()?,
        Fault::Crash => server.kill9_postmaster()?,
        Fault::AgentKilled => server.kill9_agent()?,
        Fault::Frozen => server.freeze()?,
        Fault::Unplugged => net.isolate(server.name())?,
        Fault::SiteCut => sites.cut_site(site)?,
        Fault::LinkCut => net.cut(server.name(), sites.servers[1 - site].name())?,
        Fault::WitnessCut => net.isolate(sites.witness.name())?,
        Fault::Backlog => {
            let lock = format!(
                "begin; select from tenant where id = {} for update",
                1 - site
            );
            // The server may restart meanwhile, or be read-only.
            let _ = server.sql(&format!(
                "{lock}; select pg_sleep({})",
                outage.as_secs_f64()
            ));
            return Ok(began);
        }
    }
    sleep(outage);
    match fault {
        Fault::CleanStop | Fault::Crash => server.start_postgres()?,
        Fault::AgentKilled => server.start_agent()?,
        Fault::Frozen => server.thaw()?,
        Fault::Unplugged | Fault::SiteCut | Fault::LinkCut | Fault::WitnessCut | Fault::Backlog => {
            net.heal()?
        }
    }
    Ok(began)
}
