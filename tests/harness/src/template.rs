//! One PostgreSQL cluster, made by `initdb` once on a machine, that every node of the tests copies.
//!
//! A copy gets a system identifier of its own: the mesh refuses two nodes with the same one.

use crate::command::{as_server, log_file, run, server_directory};
use crate::server::{SERVER_BIN, SERVER_MAJOR};
use crate::stale::{PREFIX, ROOT, locked, run_name};
use anyhow::{Context, Result};
use nix::fcntl::FlockArg;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;

/// Copies the template ($1) to a data directory ($2). The first eight bytes of `pg_control` are the
/// system identifier, in the machine's byte order; the highest stays, so that the number is as long
/// as a real one. `pg_resetwal` (in $3) writes the checksum again and WAL that names the identifier.
const COPY: &str = r#"
cp --archive --reflink=auto "$1" "$2"
head --bytes=7 /dev/urandom | dd of="$2/global/pg_control" conv=notrunc status=none
exec "$3/pg_resetwal" --force "$2"
"#;

/// Starts to copy the template to `data`, which must not exist yet. What the programs say goes to `log`.
pub(crate) fn begin_copy(data: &Path, log: &Path) -> Result<Child> {
    let log = log_file(log)?;
    let mut command = as_server("sh");
    command.args(["-e", "-c", COPY, "copy"]);
    command.arg(template()?).arg(data).arg(&*SERVER_BIN);
    command
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .context("the copy of a cluster can't be started")
}

/// Where the template is. Makes it where it is missing.
fn template() -> Result<PathBuf> {
    let place = Path::new(ROOT).join(format!("{PREFIX}.template-{SERVER_MAJOR}"));
    // Two scenarios that begin at once would make it twice.
    let _lock = locked("-template", FlockArg::LockExclusive)?;
    if !place.exists() {
        // Named like a run until it is whole: what a killed one leaves is removed by the next.
        let unfinished = Path::new(ROOT).join(format!("{}-template", run_name(0)));
        server_directory(&unfinished, 0o700)?;
        let mut initdb = as_server(format!("{SERVER_BIN}/initdb"));
        initdb.args(["--no-sync", "--encoding=UTF8", "--locale=C.UTF-8"]);
        initdb.args(["--auth-local=peer", "--auth-host=scram-sha-256", "-D"]);
        run(initdb.arg(&unfinished))?;
        fs::rename(&unfinished, &place)?;
    }
    Ok(place)
}
