//! The two ways in which a server's data exceeds its cache.

use anyhow::{Context, Result};
use pgaa_harness::node::Node;
use pgaa_harness::process::descendants;
use std::fs;
use std::path::PathBuf;

/// Starts servers whose reads are slow.
pub enum Disk {
    /// Each read beyond `shared_buffers` takes a millisecond.
    Modelled,
    /// Each server has a control group with so many megabytes of memory, which includes the kernel's cache.
    Real(u32, Vec<PathBuf>),
}

impl Disk {
    pub fn start(&mut self, node: &Node) -> Result<()> {
        let Disk::Real(_, groups) = self else {
            let built = std::env::current_exe()?.with_file_name("examples/libslow_disk.so");
            let library = node.file("slow_disk.so");
            fs::copy(built, &library)
                .context("build it: cargo build --workspace --example slow_disk")?;
            return node.start_postgres_by(&["env", &format!("LD_PRELOAD={}", library.display())]);
        };
        let group = own_memory_group()?.0.join(node.namespace());
        fs::create_dir(&group)?;
        groups.push(group.clone());
        node.evict_files()?;
        node.start_postgres()?;
        let postmaster = node.postmaster_pid()?;
        fs::write(group.join("cgroup.procs"), postmaster.to_string())?;
        for child in descendants(postmaster)? {
            // It may have ended.
            let _ = fs::write(group.join("cgroup.procs"), child.to_string());
        }
        Ok(())
    }

    /// Call it when the agents are quiet: decoding the initial load takes more memory than the limit.
    pub fn limit_memory(&self) -> Result<()> {
        let Disk::Real(megabytes, groups) = self else {
            return Ok(());
        };
        let (parent, limit) = own_memory_group()?;
        groups
            .iter()
            .try_for_each(|group| fs::write(group.join(limit), format!("{megabytes}M")))
            .with_context(|| format!("{} can't limit memory to {megabytes} MB", parent.display()))
    }
}

/// Drop it after the servers have ended.
impl Drop for Disk {
    fn drop(&mut self) {
        if let Disk::Real(_, groups) = self {
            groups.iter().for_each(|group| _ = fs::remove_dir(group));
        }
    }
}

/// This process's control group, and the file that limits the memory of one below it.
fn own_memory_group() -> Result<(PathBuf, &'static str)> {
    let groups = fs::read_to_string("/proc/self/cgroup")?;
    let path_after = |marker| groups.lines().find_map(|it| Some(it.split_once(marker)?.1));
    let first = path_after(":memory:").map(|it| (format!("/memory{it}"), "memory.limit_in_bytes"));
    let (path, limit) = first
        .or(path_after("0::").map(|it| (it.to_owned(), "memory.max")))
        .context("this process has no control group")?;
    Ok((format!("/sys/fs/cgroup{path}").into(), limit))
}
