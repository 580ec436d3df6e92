//! A blank block device, as a cloud attaches it to a machine.

use anyhow::Result;
use pgaa_harness::command::call;
use std::fs::File;
use std::path::Path;

/// The kernel frees the device once this is dropped and no machine uses it.
pub struct BlankVolume {
    pub device: String,
}

impl BlankVolume {
    pub fn create(backing_file: &Path) -> Result<BlankVolume> {
        File::create(backing_file)?.set_len(8 << 30)?;
        let device = call(
            "losetup",
            &["--find", "--show", &backing_file.to_string_lossy()],
        )?;
        Ok(BlankVolume { device })
    }
}

impl Drop for BlankVolume {
    fn drop(&mut self) {
        if let Err(error) = call("losetup", &["--detach", &self.device]) {
            eprintln!("{} stays: {error:#}", self.device);
        }
    }
}
