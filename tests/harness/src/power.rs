//! Power cuts: what a node has not flushed is gone. Killing its processes would leave that in the page cache.

use crate::command::{call, server_directory};
use crate::node::Node;
use anyhow::{Result, ensure};
use nix::errno::Errno;
use nix::libc;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// `EXT4_IOC_SHUTDOWN`, and its flag `EXT4_GOING_FLAGS_NOLOGFLUSH`.
const SHUTDOWN: (libc::Ioctl, u32) = (0x8004_587D, 2);

const LOOP_MAJOR: u32 = 7;

/// An ext4 file system in a file beside its mount point.
struct Volume(PathBuf);

impl Volume {
    /// Moves a directory onto a new one.
    fn replace(directory: PathBuf) -> Result<Volume> {
        let (path, options) = (
            directory.to_string_lossy().into_owned(),
            "lazy_itable_init=1,lazy_journal_init=1,nodiscard",
        );
        call(
            "mkfs.ext4",
            &[
                "-q",
                "-E",
                options,
                "-d",
                &path,
                &format!("{path}.disk"),
                "8G",
            ],
        )?;
        fs::remove_dir_all(&directory)?;
        let volume = Volume(directory);
        volume.mount()?;
        fs::remove_dir(volume.0.join("lost+found"))?;
        server_directory(&volume.0, 0o700)?;
        Ok(volume)
    }

    fn mount(&self) -> Result<()> {
        let path = self.0.to_string_lossy();
        fs::create_dir(&self.0)?;
        call(
            "mount",
            &["-o", "loop,noinit_itable", &format!("{path}.disk"), &path],
        )
        .map(drop)
    }

    /// Fails unless it is mounted, so that no fault reaches the file system around it.
    fn open(&self) -> Result<File> {
        let root = File::open(&self.0)?;
        let (device, outer) = (
            root.metadata()?.dev(),
            fs::metadata(self.0.join(".."))?.dev(),
        );
        ensure!(
            libc::major(device) == LOOP_MAJOR && device != outer,
            "{} is not mounted",
            self.0.display()
        );
        Ok(root)
    }

    fn fsfreeze(&self, option: &str) -> Result<()> {
        self.open()?;
        call("fsfreeze", &[option, &self.0.to_string_lossy()]).map(drop)
    }

    #[expect(unsafe_code, reason = "no library wraps this request")]
    fn shut_down(&self) -> Result<()> {
        let root = self.open()?;
        // SAFETY: the request reads one number.
        Errno::result(unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN.0, &SHUTDOWN.1) })?;
        Ok(())
    }

    /// Removing the mount point also unmounts it in the namespaces of other nodes' processes.
    fn unmount(&self) -> Result<()> {
        call("umount", &["--lazy", &self.0.to_string_lossy()])?;
        Ok(fs::remove_dir(&self.0)?)
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if self.0.exists()
            && let Err(error) = call("umount", &["--lazy", &self.0.to_string_lossy()])
        {
            eprintln!("{} stays mounted: {error:#}", self.0.display());
        }
    }
}

/// A node whose data and state directories can lose power.
pub struct Machine<'a> {
    /// The node.
    pub node: &'a Node,
    volumes: [Volume; 2],
}

impl<'a> Machine<'a> {
    /// Call it before the node's first boot. Its server then flushes as a real one does.
    pub fn new(node: &'a Node) -> Result<Machine<'a>> {
        node.amend("postgresql.conf", "fsync = on")?;
        Ok(Machine {
            node,
            volumes: [
                Volume::replace(node.data_directory())?,
                Volume::replace(node.file("state"))?,
            ],
        })
    }

    /// The numbers of its disks, such as `7:0`.
    pub(crate) fn devices(&self) -> Result<Vec<String>> {
        self.volumes
            .iter()
            .map(|it| {
                Ok(format!(
                    "{LOOP_MAJOR}:{}",
                    libc::minor(it.open()?.metadata()?.dev())
                ))
            })
            .collect()
    }

    /// Runs `work` while all writes to its disks block.
    pub fn with_hung_disks(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        let outcome = self
            .volumes
            .iter()
            .try_for_each(|it| it.fsfreeze("--freeze"))
            .and_then(|()| work());
        let [data, state] = self.volumes.each_ref().map(|it| it.fsfreeze("--unfreeze"));
        outcome.and(data).and(state)
    }

    /// Starts it after [`cut_power`].
    pub fn power_on(&self) -> Result<()> {
        self.volumes.iter().try_for_each(Volume::mount)?;
        self.node.start_postgres()?;
        self.node.start_agent()
    }
}

/// Cuts the power of all these machines at the same moment.
pub fn cut_power(machines: &[&Machine]) -> Result<()> {
    let volumes = || machines.iter().flat_map(|it| &it.volumes);
    machines.iter().try_for_each(|it| it.node.freeze())?;
    volumes().try_for_each(Volume::shut_down)?;
    machines.iter().try_for_each(|it| it.node.kill9_all())?;
    volumes().try_for_each(Volume::unmount)
}
