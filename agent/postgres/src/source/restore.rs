//! Restores the source's structure on this node, with `pg_restore`.

use super::LOADER;
use super::{CopyPlan, LOCK_TIMEOUT, Source, SourceError};
use crate::client::conninfo;
use crate::client::pinned::VIEWS_TOO;
use crate::client::session::sql;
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

/// The resources of one attempt at the indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BuildResources {
    jobs: usize,
    /// `maintenance_work_mem` of each job.
    memory_kb: usize,
    has_workers: bool,
}

impl BuildResources {
    /// The attempts in their order: the fastest, the one with the most memory, and the most frugal. The first shares about a
    /// sixteenth of the server's memory, unless more is `configured`.
    fn attempts(jobs: usize, configured_kb: usize, max_kb: usize) -> [BuildResources; 3] {
        let memory_kb = (max_kb / 6 / jobs).min(1 << 20).max(configured_kb);
        let serial = |memory_kb| BuildResources {
            jobs: 1,
            memory_kb,
            has_workers: false,
        };
        let jobs = (max_kb / memory_kb.max(1)).clamp(1, jobs);
        [
            BuildResources {
                jobs,
                memory_kb,
                has_workers: true,
            },
            serial(max_kb),
            serial(configured_kb),
        ]
    }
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
                self.restore_listed(plan, from, &take(&mut part), None)
                    .await?;
                self.run_statements(statement).await?;
            }
        }
        self.restore_listed(plan, from, &part, None).await
    }

    /// Restores what follows the rows, except the plan's foreign keys. What an interrupted run has created stays.
    /// That run may have exhausted the memory, so a resumed one starts with the most frugal attempt.
    pub async fn restore_indexes(
        &self,
        plan: &CopyPlan,
        from: &Path,
        is_resumed: bool,
    ) -> Result<(), SourceError> {
        let listed = filter_contents(&self.list("post-data", from).await?, &plan.foreign_keys);
        let mut outcome = Ok(());
        let mut attempts = self.build_attempts().await?;
        if is_resumed {
            attempts.reverse();
        }
        for resources in attempts {
            outcome = self
                .restore_listed(plan, from, &listed, Some(resources))
                .await;
            if !matches!(&outcome, Err(SourceError::Failed { complaint, .. }) if relevant_errors(complaint).any(is_shortage))
            {
                break;
            }
        }
        match outcome {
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

    async fn build_attempts(&self) -> Result<[BuildResources; 3], SourceError> {
        let answer = self.query_locally(sql!("build_memory").text).await?;
        let numbers: Vec<usize> = answer
            .split_whitespace()
            .filter_map(|it| it.parse().ok())
            .collect();
        let [configured_kb, max_kb] = numbers.try_into().unwrap_or([64 << 10; 2]);
        Ok(BuildResources::attempts(copy_jobs(), configured_kb, max_kb))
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

    /// Without `resources` it builds no indexes, and stops at the first error.
    async fn restore_listed(
        &self,
        plan: &CopyPlan,
        from: &Path,
        listed: &str,
        resources: Option<BuildResources>,
    ) -> Result<(), SourceError> {
        if lists_nothing(listed) {
            return Ok(());
        }
        let wanted = write_list(from, listed)?;
        let mut command = self.command("pg_restore");
        let memory = resources.map(|it| it.memory_kb.to_string());
        let mut own = vec![
            LOCK_TIMEOUT,
            VIEWS_TOO,
            // pg_restore empties it at once. The script of postgis_topology goes back to this value.
            ("search_path", "\"$user\",public"),
            ("lc_messages", "C"),
            // A crash of this server takes the step back too.
            ("synchronous_commit", "off"),
            // Our event triggers return at once. They would only note the owners, which the join does afterwards.
            ("session_replication_role", "replica"),
        ];
        own.extend(memory.as_deref().map(|it| ("maintenance_work_mem", it)));
        if resources.is_some_and(|it| !it.has_workers) {
            own.push(("max_parallel_maintenance_workers", "0"));
        }
        let local = conninfo::with_settings(&self.local, &own);
        let local = format!("{local} application_name='{LOADER}'");
        command
            .env("LC_ALL", "C")
            .arg(resources.map_or("--exit-on-error".to_owned(), |it| {
                format!("--jobs={}", it.jobs)
            }))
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

    async fn query_locally(&self, query: &str) -> Result<String, SourceError> {
        let mut command = self.psql(&self.local);
        command.args(["-c", query]).stdout(Stdio::piped());
        Ok(String::from_utf8_lossy(&self.finish("psql", command).await?).into_owned())
    }

    /// Has the source a tablespace that is missing here? Then everything goes to the default one.
    async fn lacks_tablespaces(&self, there: &[String]) -> Result<bool, SourceError> {
        let here = self.query_locally(sql!("tablespaces").text).await?;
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

/// `pg_restore` prints no SQLSTATE.
fn is_shortage(error: &str) -> bool {
    ["memory", "No space left", "temp_file_limit"]
        .iter()
        .any(|words| error.contains(words))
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
