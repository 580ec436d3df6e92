//! Restores the source's structure on this node, with `pg_restore`.

use super::{LOCK_TIMEOUT, Source, SourceError, unexpected};
use crate::postgres::client::conninfo;
use crate::postgres::client::pinned::VIEWS_TOO;
use crate::postgres::client::session::{Sql, sql};
use std::collections::BTreeMap;
use std::mem::take;
use std::path::Path;
use std::process::Stdio;

/// Indexes and constraints that are made side by side at most.
const RESTORE_JOBS_MAX: usize = 4;

/// How many foreign keys are added by one run of `psql`.
const AT_ONCE: usize = 100;

/// The OIDs of two catalogs.
const PG_CLASS: &str = "1259";
const PG_CONSTRAINT: &str = "2606";

/// How many objects are restored side by side, and the memory of each index build: a sixteenth of
/// the machine's for all of them, since the server has its own already.
fn index_builds() -> (usize, String) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = cores.min(RESTORE_JOBS_MAX);
    let total_mb = nix::sys::sysinfo::sysinfo().map_or(0, |info| info.ram_total() >> 20);
    let share_mb = (total_mb / 16 / jobs as u64).clamp(64, 1024);
    (jobs, format!("{share_mb}MB"))
}

impl Source {
    /// Restores one section of a dumped structure here: "pre-data" or "post-data".
    pub async fn restore_structure(&self, section: &str, from: &Path) -> Result<(), SourceError> {
        let (apart, reordered) = match section {
            "post-data" => {
                let foreign_keys = sql!("source_foreign_keys" of columns);
                (self.statements(&foreign_keys).await?, BTreeMap::new())
            }
            _ => {
                let reordered = self.statements(&sql!("source_column_order")).await?;
                (BTreeMap::new(), reordered)
            }
        };
        let mut list = self.command("pg_restore");
        list.arg(format!("--section={section}"))
            .arg("--list")
            .arg(from);
        list.stdout(Stdio::piped());
        let listed = without(&self.finish("pg_restore", list).await?, &apart);
        let mut part = String::new();
        for line in listed.split_inclusive('\n') {
            part.push_str(line);
            if let Some(statement) = object(line, PG_CLASS).and_then(|oid| reordered.get(oid)) {
                self.restore_listed(section, from, &take(&mut part)).await?;
                self.run_statements(statement).await?;
            }
        }
        if !lists_nothing(&part) {
            self.restore_listed(section, from, &part).await?;
        }
        let statements: Vec<&str> = apart.values().map(String::as_str).collect();
        for some in statements.chunks(AT_ONCE) {
            self.run_statements(&some.join(" ")).await?;
        }
        Ok(())
    }

    async fn run_statements(&self, statements: &str) -> Result<(), SourceError> {
        let mut command = self.psql(&self.local);
        command.arg("-c").arg(statements);
        self.finish("psql", command).await.map(drop)
    }

    async fn restore_listed(
        &self,
        section: &str,
        from: &Path,
        listed: &str,
    ) -> Result<(), SourceError> {
        let wanted = from.with_extension(format!("{section}.list"));
        let written = std::fs::write(&wanted, listed);
        written.map_err(|source| SourceError::Run {
            program: wanted.clone(),
            source,
        })?;
        let mut command = self.command("pg_restore");
        let (jobs, memory) = index_builds();
        let own = [
            LOCK_TIMEOUT,
            VIEWS_TOO,
            // pg_restore empties it at once. The script of postgis_topology goes back to this value.
            ("search_path", "\"$user\",public"),
            ("maintenance_work_mem", memory.as_str()),
            // A crash of this server starts the join over, so nothing waits for the disk.
            ("synchronous_commit", "off"),
        ];
        let local = conninfo::with_settings(&self.local, &own);
        command.args(["--exit-on-error", "--use-list"]).arg(&wanted);
        if self.lacks_tablespaces().await? {
            command.arg("--no-tablespaces");
        }
        // What comes before the rows is made one after the other anyhow.
        if section == "post-data" {
            command.arg(format!("--jobs={jobs}"));
        }
        command.arg(format!("--dbname={local}")).arg(from);
        self.finish("pg_restore", command).await?;
        let _ = std::fs::remove_file(&wanted);
        Ok(())
    }

    /// Has the source a tablespace that is missing here? Then everything goes to the default one.
    async fn lacks_tablespaces(&self) -> Result<bool, SourceError> {
        let query = sql!("tablespaces").text;
        let mut command = self.psql(&self.local);
        command.args(["-c", query]).stdout(Stdio::piped());
        let here = self.finish("psql", command).await?;
        let here = String::from_utf8_lossy(&here);
        let there = self.ask(query).await?;
        Ok(there
            .lines()
            .any(|name| !here.lines().any(|own| own == name)))
    }

    /// Asks the source for OIDs of objects, each with a statement to run here.
    async fn statements(&self, sql: &Sql) -> Result<BTreeMap<String, String>, SourceError> {
        let rows = self.connect(&[]).await?.query(sql.text).await?;
        let pair = |row: &Vec<String>| match row.as_slice() {
            [oid, statement] => Ok((oid.clone(), statement.clone())),
            _ => Err(unexpected(row)),
        };
        rows.iter().map(pair).collect()
    }
}

/// The OID of an entry in a table of contents, if it is of this catalog. A line begins "3347; 2606 16401 FK CONSTRAINT".
fn object<'a>(line: &'a str, catalog: &str) -> Option<&'a str> {
    let mut words = line.split(' ').skip(1);
    words.next().filter(|word| *word == catalog)?;
    words.next()
}

/// The table of contents of a dump without our own event triggers, which belong to no schema and
/// are here already, and without these constraints.
fn without(listed: &[u8], constraints: &BTreeMap<String, String>) -> String {
    let text = String::from_utf8_lossy(listed);
    let left_out = |line: &str| {
        object(line, PG_CONSTRAINT).is_some_and(|oid| constraints.contains_key(oid))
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
