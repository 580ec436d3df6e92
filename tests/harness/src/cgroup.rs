//! Limits the processors, memory or disks of a node's processes, with control groups of either version.

use crate::node::Node;
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = "/sys/fs/cgroup";

/// The limit ends when this is dropped.
#[derive(Debug)]
pub struct Limit {
    group: PathBuf,
    /// The group of the tests, to which the processes return.
    own: PathBuf,
}

fn is_version_2() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

impl Limit {
    /// All processes of the node share so much of one core, and get it on a busy machine too.
    pub fn processor(node: &Node, percent: u32) -> Result<Limit> {
        let limit = Limit::create(node, "cpu")?;
        let (quota, weight, highest) = if is_version_2() {
            ("cpu.max", "cpu.weight", "10000")
        } else {
            ("cpu.cfs_quota_us", "cpu.shares", "262144")
        };
        fs::write(limit.group.join(quota), (percent * 1000).to_string())?;
        // With the default weight, the whole node would count as one process.
        fs::write(limit.group.join(weight), highest)?;
        Ok(limit)
    }

    /// They get so many bytes from now on, the page cache included.
    pub fn memory(node: &Node, bytes: u64) -> Result<Limit> {
        let limit = Limit::create(node, "memory")?;
        fs::write(
            limit.group.join(if is_version_2() {
                "memory.max"
            } else {
                "memory.limit_in_bytes"
            }),
            bytes.to_string(),
        )?;
        Ok(limit)
    }

    /// They do so many writes a second on each of these devices.
    pub(crate) fn writes(node: &Node, devices: &[String], rate: u32) -> Result<Limit> {
        let limit = Limit::create(node, "blkio")?;
        let (file, key) = if is_version_2() {
            ("io.max", "wiops=")
        } else {
            ("blkio.throttle.write_iops_device", "")
        };
        for device in devices {
            fs::write(limit.group.join(file), format!("{device} {key}{rate}"))?;
        }
        Ok(limit)
    }

    fn create(node: &Node, controller: &str) -> Result<Limit> {
        let controller = if is_version_2() { "" } else { controller };
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let own = groups.lines().find_map(|line| {
            let (names, path) = line.split_once(':')?.1.split_once(":/")?;
            names
                .split(',')
                .any(|it| it == controller)
                .then(|| Path::new(ROOT).join(controller).join(path))
        });
        let own = own.context("this machine has no such control group")?;
        // In version 2 a group with processes can't limit its children.
        let group = if is_version_2() {
            Path::new(ROOT)
        } else {
            &own
        }
        .join(node.namespace());
        fs::create_dir(&group)?;
        let limit = Limit { group, own };
        limit.adopt(node)?;
        Ok(limit)
    }

    /// Extends the limit to processes that the tests have started since.
    pub fn adopt(&self, node: &Node) -> Result<()> {
        // These may not have entered the node's namespace yet.
        for pid in [node.agent_pid(), node.postmaster_pid()]
            .into_iter()
            .flatten()
        {
            move_processes(&pid.to_string(), &self.group);
        }
        // The second pass finds the children that were forked during the first.
        (0..2).try_for_each(|_| node.pids().map(|pids| move_processes(&pids, &self.group)))
    }
}

fn move_processes(pids: &str, group: &Path) {
    for pid in pids.lines() {
        // It may have ended.
        let _ = fs::write(group.join("cgroup.procs"), pid);
    }
}

impl Drop for Limit {
    fn drop(&mut self) {
        for _ in 0..1000 {
            move_processes(
                &fs::read_to_string(self.group.join("cgroup.procs")).unwrap_or_default(),
                &self.own,
            );
            if fs::remove_dir(&self.group).is_ok() {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        eprintln!("the control group {} stays", self.group.display());
    }
}
