//! The passphrase of the backups, for a command that names none.
//!
//! Backups can't be restored without it, so it is on disk before any user-data has it, and its file is never overwritten.

use super::args::RenderArgs;
use super::{backups, print_notice, refusal};
use crate::cli::exit::CommandFailure;
use anyhow::Context;
use pgaa_base::config::BackupSettings;
use pgaa_base::trust::Secret;
use std::io::Write;
use std::path::Path;

const FILE: &str = "backup-cipher";

/// Adds the passphrase file in `directory` to the arguments, unless their `backup` settings need no passphrase or already have one.
pub(super) fn add_to_arguments(
    arguments: &RenderArgs,
    backup: &BackupSettings,
    directory: &Path,
) -> Result<RenderArgs, CommandFailure> {
    let mut completed = arguments.clone();
    let given = &arguments.backups;
    if backup.repository.is_none() || backup.cipher_required || given.backup_unencrypted {
        return Ok(completed);
    }
    let file = directory.join(FILE);
    let name = file.display();
    if file.symlink_metadata().is_ok() {
        print_notice(&format!("the backups' passphrase is the one in {name}"));
    } else if given.drill || given.restore.is_some() && !backups::is_automatic(arguments) {
        return Err(refusal(format!(
            "a restore needs the repository's passphrase, and {name} doesn't exist: add --backup-cipher-file FILE, \
             or --backup-unencrypted if the repository has none"
        )));
    } else {
        generate(directory, &file)
            .with_context(|| format!("a passphrase for the backups can't be written to {name}"))?;
        print_notice(&format!(
            "a new passphrase for the backups is in {name}. Keep a copy outside the mesh: nothing can be restored without it. \
             If the repository has backups already, name their passphrase with --backup-cipher-file instead"
        ));
    }
    completed.backups.backup_cipher_file = Some(file);
    Ok(completed)
}

fn generate(directory: &Path, file: &Path) -> anyhow::Result<()> {
    let mut unfinished = tempfile::NamedTempFile::new_in(directory)?;
    writeln!(unfinished, "{}", *Secret::random()?.to_hex())?;
    unfinished.as_file().sync_all()?;
    unfinished.persist_noclobber(file)?;
    Ok(std::fs::File::open(directory)?.sync_all()?)
}
