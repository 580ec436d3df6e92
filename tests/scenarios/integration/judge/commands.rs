//! The judge of hand-overs: an operator's command overlaps a fault, while each site's application reads, modifies and writes its own rows
//! through the printed balancer.
//!
//! Every commit that has returned must stay, with the rows that follow from it. There is one exception: without copies, a fault may cut an
//! application off from the server that it was writing on. Then `status` must show an incident. With site roles such a commit is
//! withdrawn whole, so the books are always right.

use super::seeds;
use crate::hand_over::two_sites::{Load, Routing, TwoSites, play};
use crate::home::HOME_MODE;
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::time::Mono;
use pgaa_harness::node::SITE_ROLES;
use pgaa_harness::sites::site_roles;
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
    /// To the other mode, or a site's role to the other site. The way back follows the fault.
    ModeChange,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Any,
    OneWriter,
    SiteRoles { copies: u8, failover: &'static str },
}

impl Mode {
    fn settings(self) -> String {
        match self {
            Mode::Any => String::new(),
            Mode::OneWriter => HOME_MODE.to_owned(),
            Mode::SiteRoles { copies, failover } => format!(
                "[durability]\ncopies = {copies}\nconfirm = \"stored\"\n[writes]\nsite_failover = \"{failover}\"\n{}",
                site_roles(2)
            ),
        }
    }

    /// The arguments of `config set` for [`Command::ModeChange`] on this site, and for the way back.
    fn change(self, site: usize, is_back: bool) -> Vec<String> {
        match (self, is_back) {
            (Mode::Any, false) | (Mode::OneWriter, true) => vec!["writes.mode=home".to_owned()],
            (Mode::Any, true) | (Mode::OneWriter, false) => vec!["writes.mode=any".to_owned()],
            (Mode::SiteRoles { .. }, _) => {
                let (own, other) = (SITE_ROLES[site], SITE_ROLES[1 - site]);
                let lists = if is_back {
                    [own.to_owned(), other.to_owned()]
                } else {
                    [String::new(), format!("{own},{other}")]
                };
                [site, 1 - site]
                    .iter()
                    .zip(lists)
                    .map(|(site, roles)| format!("writes.site_roles.site{site}={roles}"))
                    .collect()
            }
        }
    }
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
    fn draw(seed: u64, mode: Mode) -> Result<Round> {
        let mut random = StdRng::seed_from_u64(seed);
        let routings = [
            Routing::BySite,
            Routing::BySite,
            Routing::BySite,
            Routing::OneHome,
        ];
        let routing = *routings.choose(&mut random).context("no routing")?;
        Ok(Round {
            // The role of one site can't write on the other's home.
            routing: if matches!(mode, Mode::SiteRoles { .. }) {
                Routing::BySite
            } else {
                routing
            },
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
            Fault::AgentKilled
            | Fault::LinkCut
            | Fault::CleanStop
            | Fault::WitnessCut
            | Fault::Backlog => false,
        }
    }
}

#[test]
fn no_commit_is_lost_unnoticed_where_every_node_writes() -> Result<()> {
    run_rounds(Mode::Any)
}

#[test]
fn no_commit_is_lost_with_one_writer() -> Result<()> {
    run_rounds(Mode::OneWriter)
}

#[test]
fn no_commit_is_lost_with_site_roles_and_copies() -> Result<()> {
    run_rounds(Mode::SiteRoles {
        copies: 2,
        failover: "auto",
    })
}

#[test]
fn commits_are_withdrawn_whole_with_site_roles_alone() -> Result<()> {
    run_rounds(Mode::SiteRoles {
        copies: 1,
        failover: "auto",
    })
}

#[test]
fn no_commit_is_lost_with_site_roles_that_fail_over_manually() -> Result<()> {
    run_rounds(Mode::SiteRoles {
        copies: 1,
        failover: "manual",
    })
}

/// Runs the seeds on one mesh, and on a new one after each failure.
fn run_rounds(mode: Mode) -> Result<()> {
    let (mut seeds, mut failed) = (seeds(0..3)?.peekable(), Vec::new());
    while seeds.peek().is_some() {
        let mut current = None;
        let outcome = play(&mode.settings(), |sites| {
            seeds.try_for_each(|seed| {
                current = Some(seed);
                let (round, began) = (Round::draw(seed, mode)?, sites.clocks.mono());
                let outcome = run_round(sites, round, seed, mode);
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
fn run_round(sites: &TwoSites<'_>, round: Round, seed: u64, mode: Mode) -> Result<String> {
    let load = sites.start_load(round.routing)?;
    let (succeeded, began) = thread::scope(|scope| {
        let fault = scope.spawn(|| {
            sleep(Duration::from_millis(round.delays_ms[1]));
            inject(sites, round.fault, Duration::from_millis(round.outage_ms))
        });
        sleep(Duration::from_millis(round.delays_ms[0]));
        let succeeded = sites.with_restarts(|| run_command(sites, round.command, seed, mode))??;
        anyhow::Ok((
            succeeded,
            fault.join().ok().context("the fault has panicked")??,
        ))
    })?;
    let recovered = await_recovery(sites, &load, round, mode);
    let logs = load.stop()?;
    sites.await_rest()?;
    let mut verdict = "ok";
    for (site, log) in logs.iter().enumerate() {
        let Err(damage) = sites.check(log) else {
            continue;
        };
        if let Mode::SiteRoles { copies, failover } = mode {
            ensure!((copies, failover) == (1, "auto"), "{damage:#}; {log}");
            ensure_withdrawn_whole(sites, log).context(damage)?;
            verdict = "ok, with a withdrawal";
            continue;
        }
        ensure!(
            (mode == Mode::Any || round.command.0 == Command::ModeChange)
                && round.excuses(sites, site, log, began),
            "{damage:#}; {log}; the fault began at {began:?}"
        );
        let is_shown = |_: &_| {
            sites
                .servers
                .iter()
                .try_for_each(|it| it.tells("writes_lost", ""))
        };
        sites
            .cluster
            .eventually(seconds(20), "the loss is an incident", is_shown)
            .context(damage)?;
        verdict = "ok, with an incident";
    }
    // An application whose counter has gone back stays broken.
    if verdict == "ok" || sites.has_roles {
        recovered?;
    }
    if matches!(mode, Mode::SiteRoles { copies: 2, .. }) {
        let open = sites.servers[0].sql("select count(*) from pgaa.open_incidents()")?;
        ensure!(
            open == "0",
            "{}",
            sites.servers[0].order(&["conflict", "show"])?
        );
    }
    sites.servers[0].order(&["conflict", "accept", "--all"])?;
    sites.write(RESET)?;
    let command = if succeeded { "succeeded" } else { "failed" };
    Ok(format!(
        "the command {command}; {}; {}: {verdict}",
        logs[0], logs[1]
    ))
}

/// Fails unless the books are right, and each lost commit is an open incident.
fn ensure_withdrawn_whole(sites: &TwoSites<'_>, log: &TenantLog) -> Result<()> {
    let withdrawn = "select w.new_row ->> 'request' from pgaa.withdrawn_change as w join pgaa.open_incidents() as i on i.id = w.incident";
    for server in sites.servers {
        let query = |query: &str| server.application_sql(query);
        sites
            .cluster
            .eventually(seconds(20), "the lost commits are withdrawn whole", |_| {
                let (withdrawn, mut lost) = (server.sql(withdrawn)?, log.lost_requests(query)?);
                lost.retain(|request| withdrawn.lines().all(|it| it != request.to_string()));
                ensure!(lost.is_empty(), "{lost:?} are lost without an incident");
                log.check_books(query)
            })?;
    }
    Ok(())
}

/// Waits until both sites write again, each on the server that it should.
fn await_recovery(sites: &TwoSites<'_>, load: &Load, round: Round, mode: Mode) -> Result<()> {
    sites
        .cluster
        .eventually(RECOVERY_MAX * 2, "the servers replicate", |it| {
            it.assembled_among(&sites.servers)
        })?;
    if round.command.0 == Command::ModeChange {
        sites
            .cluster
            .eventually(RECOVERY_MAX, "the mode is changed back", |_| {
                let change = mode.change(round.command.1, true);
                let said = sites.servers[0].ask_within(180, &config_set(&change))?;
                ensure!(said.status.success(), "{said:?}");
                Ok(())
            })?;
    }
    if sites.has_roles && round.command.0 == Command::HomeMove {
        let back = [
            "home",
            "move",
            "--site",
            &format!("site{}", 1 - round.command.1),
        ];
        let is_back = |_: &_| sites.servers[0].order(&back).map(drop);
        sites
            .cluster
            .eventually(RECOVERY_MAX, "the home is moved back", is_back)?;
    }
    let has_own_homes = mode != Mode::OneWriter && round.routing != Routing::OneHome;
    let are_back = |_: &_| {
        if !sites.has_roles
            && sites
                .servers
                .iter()
                .any(|it| it.tells("writes_lost", "").is_ok())
            && (mode == Mode::Any || round.command.0 == Command::ModeChange)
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

fn config_set(settings: &[String]) -> Vec<&str> {
    ["config", "set"]
        .into_iter()
        .chain(settings.iter().map(String::as_str))
        .collect()
}

/// Returns whether it has succeeded. Beside a fault it may fail.
fn run_command(
    sites: &TwoSites<'_>,
    (command, site): (Command, usize),
    seed: u64,
    mode: Mode,
) -> Result<bool> {
    let (server, setting) = (
        sites.servers[site],
        format!("network.drain_s={}", 4 + seed % 3),
    );
    let (other_site, change) = (format!("site{}", 1 - site), mode.change(site, false));
    let arguments: &[&str] = match command {
        Command::NodeRestart => &["node", "restart"],
        Command::ClusterRestart => &["cluster", "restart"],
        Command::Drain => &["node", "drain"],
        Command::HomeMove if sites.has_roles => {
            &["home", "move", server.name(), "--site", &other_site]
        }
        Command::HomeMove => &["home", "move", server.name()],
        Command::ConfigSet => &["config", "set", &setting],
        Command::ModeChange => &config_set(&change),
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
