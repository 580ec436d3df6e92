//! Restores the source's structure on this node, with `pg_restore`.

use super::LOADER;
use super::{CopyPlan, LOCK_TIMEOUT, Source, SourceError};
use crate::postgres::client::conninfo;
use crate::postgres::client::pinned::VIEWS_TOO;
use crate::postgres::client::session::sql;
use std::collections::BTreeMap;
use std::mem::take;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// Tables that are loaded, and indexes that are built, side by side at most.
const RESTORE_JOBS_MAX: usize = 4;

/// The OIDs of two catalogs.
const PG_CLASS: &str = "1259";
const PG_CONSTRAINT: &str = "2606";

/// How many tables or indexes this machine works on at once.
#[must_use]
pub fn copy_jobs() -> usize {
    std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(RESTORE_JOBS_MAX)
}

/// The memory of each index build: a sixteenth of
/// the machine's for all of them, since the server has its own already.
fn index_memory() -> String {
    let jobs = copy_jobs();
    let total_mb = nix::sys::sysinfo::sysinfo().map_or(0, |info| info.ram_total() >> 20);
    let share_mb = (total_mb / 16 / jobs as u64).clamp(64, 1024);
    format!("{share_mb}MB")
}

impl Source {
    /// Restores what precedes the rows.
    pub async fn restore_tables(&self, plan: &CopyPlan, from: &Path) -> Result<(), SourceError> {
        let listed = filter_contents(&self.list("pre-data", from).await?, &BTreeMap::new());
        let mut part = String::new();
        for line in listed.split_inclusive('\n') {
            part.push_str(line);
            if let Some(statement) =
                object_oid(line, PG_CLASS).and_then(|oid| plan.column_orders.get(oid))
            {
                self.restore_listed(plan, from, &take(&mut part), &["--exit-on-error"])
                    .await?;
                self.run_statements(statement).await?;
            }
        }
        self.restore_listed(plan, from, &part, &["--exit-on-error"])
            .await
    }

    /// Restores what follows the rows, except the plan's foreign keys. What an interrupted run has created stays.
    pub async fn restore_indexes(&self, plan: &CopyPlan, from: &Path) -> Result<(), SourceError> {
        let listed = filter_contents(&self.list("post-data", from).await?, &plan.foreign_keys);
        match self
            .restore_listed(plan, from, &listed, &[&format!("--jobs={}", copy_jobs())])
            .await
        {
            Err(SourceError::Failed { complaint, .. }) if has_only_duplicates(&complaint) => Ok(()),
            Err(SourceError::Failed { program, complaint }) => {
                let complaint = relevant_errors(&complaint)
                    .next()
                    .unwrap_or(&complaint)
                    .to_owned();
                Err(SourceError::Failed { program, complaint })
            }
            outcome => outcome,
        }
    }

    /// The statements that create the source's roles, as far as they are missing, and the structure in this archive.
    pub async fn structure_script(&self, from: &Path) -> Result<String, SourceError> {
        let mut script = self.query_text(sql!("source_role_stubs").text).await?;
        let listed = [
            self.list("pre-data", from).await?,
            self.list("post-data", from).await?,
        ]
        .concat();
        let wanted = write_list(from, &filter_contents(&listed, &BTreeMap::new()))?;
        let mut restore = self.command("pg_restore");
        restore
            .args(["--no-tablespaces", "--file=-", "--use-list"])
            .arg(&wanted)
            .arg(from)
            .stdout(Stdio::piped());
        let dumped = self.finish("pg_restore", restore).await?;
        let _ = std::fs::remove_file(&wanted);
        let dumped = String::from_utf8_lossy(&dumped);
        // Newer versions wrap it in two commands for psql, with a random key.
        let key = dumped
            .lines()
            .find_map(|line| line.strip_prefix("\\restrict "));
        let is_for_psql = |line: &&str| {
            line.starts_with('\\') && key.is_some_and(|key| line.trim_end().ends_with(key))
        };
        script.extend(
            dumped
                .split_inclusive('\n')
                .filter(|line| !is_for_psql(line)),
        );
        Ok(script)
    }

    async fn list(&self, section: &str, from: &Path) -> Result<Vec<u8>, SourceError> {
        let mut list = self.command("pg_restore");
        list.arg(format!("--section={section}"))
            .arg("--list")
            .arg(from)
            .stdout(Stdio::piped());
        self.finish("pg_restore", list).await
    }

    async fn run_statements(&self, statements: &str) -> Result<(), SourceError> {
        let mut command = self.psql(&self.local);
        command.arg("-c").arg(statements);
        self.finish("psql", command).await.map(drop)
    }

    async fn restore_listed(
        &self,
        plan: &CopyPlan,
        from: &Path,
        listed: &str,
        options: &[&str],
    ) -> Result<(), SourceError> {
        if lists_nothing(listed) {
            return Ok(());
        }
        let wanted = write_list(from, listed)?;
        let mut command = self.command("pg_restore");
        let memory = index_memory();
        let own = [
            LOCK_TIMEOUT,
            VIEWS_TOO,
            // pg_restore empties it at once. The script of postgis_topology goes back to this value.
            ("search_path", "\"$user\",public"),
            ("maintenance_work_mem", memory.as_str()),
            ("lc_messages", "C"),
            // A crash of this server takes the step back too.
            ("synchronous_commit", "off"),
        ];
        let local = conninfo::with_settings(&self.local, &own);
        let local = format!("{local} application_name='{LOADER}'");
        command
            .env("LC_ALL", "C")
            .args(options)
            .arg("--use-list")
            .arg(&wanted);
        if self.lacks_tablespaces(&plan.tablespaces).await? {
            command.arg("--no-tablespaces");
        }
        command.arg(format!("--dbname={local}")).arg(from);
        self.finish("pg_restore", command).await?;
        let _ = std::fs::remove_file(&wanted);
        Ok(())
    }

    /// Has the source a tablespace that is missing here? Then everything goes to the default one.
    async fn lacks_tablespaces(&self, there: &[String]) -> Result<bool, SourceError> {
        let query = sql!("tablespaces").text;
        let mut command = self.psql(&self.local);
        command.args(["-c", query]).stdout(Stdio::piped());
        let here = self.finish("psql", command).await?;
        let here = String::from_utf8_lossy(&here);
        Ok(there
            .iter()
            .any(|name| !here.lines().any(|own| own == name)))
    }
}

/// Writes a table of contents beside its archive.
fn write_list(archive: &Path, listed: &str) -> Result<PathBuf, SourceError> {
    let file = archive.with_extension("list");
    match std::fs::write(&file, listed) {
        Ok(()) => Ok(file),
        Err(source) => Err(SourceError::Run {
            program: file,
            source,
        }),
    }
}

/// The errors of `pg_restore`, without those about objects that exist.
fn relevant_errors(complaint: &str) -> impl Iterator<Item = &str> {
    let is_duplicate = |line: &str| {
        line.ends_with(" already exists")
            || line.contains("ERROR:  multiple primary keys for table ")
    };
    complaint
        .lines()
        .filter(move |line| line.starts_with("pg_restore: error: ") && !is_duplicate(line))
}

fn has_only_duplicates(complaint: &str) -> bool {
    complaint.contains("errors ignored on restore") && relevant_errors(complaint).next().is_none()
}

/// The OID of an entry in a table of contents, if it is of this catalog. A line begins "3347; 2606 16401 FK CONSTRAINT".
fn object_oid<'a>(line: &'a str, catalog: &str) -> Option<&'a str> {
    let mut words = line.split(' ').skip(1);
    words.next().filter(|word| *word == catalog)?;
    words.next()
}

/// The table of contents of a dump without our own event triggers, which belong to no schema and
/// are here already, and without these constraints.
fn filter_contents(listed: &[u8], constraints: &BTreeMap<String, String>) -> String {
    let text = String::from_utf8_lossy(listed);
    let left_out = |line: &str| {
        object_oid(line, PG_CONSTRAINT).is_some_and(|oid| constraints.contains_key(oid))
            || line.contains(" EVENT TRIGGER - pgaa_")
    };
    let mut kept = String::with_capacity(text.len());
    for line in text.lines().filter(|line| !left_out(line)) {
        kept.push_str(line);
        kept.push('\n');
    }
    kept
}

/// Is a table of contents empty, but for its comments?
fn lists_nothing(listed: &str) -> bool {
    listed
        .lines()
        .all(|line| line.trim().is_empty() || line.starts_with(';'))
}
