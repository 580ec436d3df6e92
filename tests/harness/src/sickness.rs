//! Makes a node slow or half broken, whichever programs it runs.

use crate::cgroup::Limit;
use crate::cluster::Cluster;
use crate::command::call;
use crate::node::Node;
use crate::power::Machine;
use crate::session::Session;
use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// A query that keeps a processor busy for hours.
pub const REPORT: &str = "select count(*) from generate_series(1, 30000) as a, generate_series(1, 30000) as b, generate_series(1, 30000) as c";

/// What is wrong with a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// All writes block.
    HungDisk,
    /// Only small packets pass.
    WrongMtu,
    /// All processes stand still.
    Frozen,
    /// The WAL senders stand still.
    StoppedSenders,
    /// It sends, but receives nothing.
    Deaf,
    /// Its link is down for four of every eight seconds.
    Flapping,
    /// Five writes a second.
    SlowDisk,
    /// A twentieth of a core.
    SlowProcessor,
    /// 100 kB a second.
    ThinLink,
    /// Every tenth packet is lost.
    LossyLink,
    /// Sixty endless queries on half a core. In the end, all sessions named `report` are terminated.
    Busy,
}

impl Fault {
    /// Each of them.
    pub const ALL: [Fault; 11] = [
        Fault::HungDisk,
        Fault::WrongMtu,
        Fault::Frozen,
        Fault::StoppedSenders,
        Fault::Deaf,
        Fault::Flapping,
        Fault::SlowDisk,
        Fault::SlowProcessor,
        Fault::ThinLink,
        Fault::LossyLink,
        Fault::Busy,
    ];

    /// Can the node make no commit with a copy?
    #[must_use]
    pub fn is_stall(self) -> bool {
        self <= Fault::Deaf
    }

    /// Runs `work` while the machine has this fault.
    pub fn during(
        self,
        cluster: &Cluster,
        machine: &Machine,
        work: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let (node, net) = (machine.node, &cluster.net);
        let name = node.name();
        match self {
            Fault::HungDisk => machine.with_hung_disks(work),
            Fault::WrongMtu => net
                .limit_packets(name, 1400)
                .and_then(|()| work())
                .and(net.drop_packets(name, None)),
            Fault::LossyLink => net
                .drop_packets(name, Some("numgen random mod 10 0"))
                .and_then(|()| work())
                .and(net.drop_packets(name, None)),
            Fault::ThinLink => net
                .limit_rate(name, Some(100_000))
                .and_then(|()| work())
                .and(net.limit_rate(name, None)),
            Fault::Frozen => while_stopped(&node.pids()?, work),
            Fault::StoppedSenders => {
                while_stopped(&node.sql("select pid from pg_stat_replication")?, work)
            }
            Fault::Deaf => cluster
                .nodes()
                .iter()
                .try_for_each(|it| net.cut_one_way(it.name(), name))
                .and_then(|()| work())
                .and(net.heal()),
            Fault::Flapping => while_flapping(cluster, node, work),
            Fault::SlowDisk => {
                Limit::writes(node, &machine.devices()?, 5).and_then(|_limit| work())
            }
            Fault::SlowProcessor => Limit::processor(node, 5).and_then(|_limit| work()),
            Fault::Busy => while_busy(node, work),
        }
    }
}

impl Node {
    /// All processes in its namespace, one a line.
    pub(crate) fn pids(&self) -> Result<String> {
        call("ip", &["netns", "pids", self.namespace()])
    }
}

fn while_stopped(pids: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let pids: Vec<i32> = pids.lines().map(str::parse).collect::<Result<_, _>>()?;
    // One may have ended.
    let signal = |signal| {
        pids.iter()
            .for_each(|pid| _ = kill(Pid::from_raw(*pid), signal))
    };
    signal(Signal::SIGSTOP);
    let outcome = work();
    signal(Signal::SIGCONT);
    outcome
}

fn while_flapping(cluster: &Cluster, node: &Node, work: impl FnOnce() -> Result<()>) -> Result<()> {
    thread::scope(|scope| {
        let (working, ended) = mpsc::channel::<()>();
        let flapping = scope.spawn(move || {
            loop {
                let pause = || ended.recv_timeout(Duration::from_secs(4));
                cluster.net.isolate(node.name())?;
                let _ = pause();
                cluster.net.heal()?;
                if pause() != Err(RecvTimeoutError::Timeout) {
                    return Ok(());
                }
            }
        });
        let outcome = work();
        drop(working);
        outcome.and(flapping.join().ok().context("a thread has panicked")?)
    })
}

fn while_busy(node: &Node, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let readers = (0..60)
        .map(|_| Session::open(node))
        .collect::<Result<Vec<_>>>()?;
    readers.iter().try_for_each(|it| {
        it.query("set jit = off; set statement_timeout = '5min'; set application_name = report")
            .map(drop)
    })?;
    let _limit = Limit::processor(node, 50)?;
    let is_service = |pid: &&str| {
        let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        ["pgaa-agent", "patroni", "etcd"].contains(&name.trim())
    };
    let pids = node.pids()?;
    pids.split_whitespace()
        .filter(is_service)
        .try_for_each(raise_priority)?;
    thread::scope(|scope| {
        for reader in readers {
            scope.spawn(move || reader.for_long_statements().query(REPORT));
        }
        work().and(node.sql("select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'report'").map(drop))
    })
}

/// A service weighs as much as all readers together, as `CPUWeight` in the agent's unit makes it.
fn raise_priority(pid: &str) -> Result<()> {
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        // It may have ended.
        let _ = call(
            "renice",
            &[
                "--priority",
                "-18",
                "--pid",
                &thread?.file_name().to_string_lossy(),
            ],
        );
    }
    Ok(())
}
