//! Findings about the library that pgaa preloads into PostgreSQL.

use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::observed::StartObstacle;

/// The parameter that loads it.
pub const LIBRARIES: &str = "shared_preload_libraries";

/// Why the server lacks this agent's module, and would still lack it after a restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ModuleProblem {
    /// There is no library for this major version of PostgreSQL.
    NotShipped(String),
    /// The library can't be loaded from this path: its file system is mounted `noexec`.
    NotExecutable(String),
    /// The library isn't at this path, or the server's settings don't name it.
    NotPreloaded(String),
}

impl ModuleProblem {
    fn remedy(&self) -> String {
        match self {
            ModuleProblem::NotShipped(major) => format!(
                "install a pgaa-agent that was built for PostgreSQL {major}, then run pgaa-agent provision"
            ),
            ModuleProblem::NotExecutable(path) => format!(
                "mount the file system of {path} without noexec, then run pgaa-agent provision"
            ),
            ModuleProblem::NotPreloaded(path) => format!(
                "run pgaa-agent provision; if you override shared_preload_libraries, add {path}"
            ),
        }
    }

    /// The node replicates without the module, so it is only degraded.
    #[must_use]
    pub fn finding(&self) -> Finding {
        let remedy = self.remedy();
        Finding {
            severity: Health::Degraded,
            code: FindingCode::ModuleMissing.into(),
            text: "PostgreSQL runs without this agent's server module, so a late change can overwrite a newer row".to_owned(),
            command: format!("{remedy}; restart the agent, then pgaa-agent node restart"),
            subject: Subject::default(),
        }
    }
}

/// A member has had the module, and runs without it.
#[must_use]
pub fn required_finding(
    problem: Option<&ModuleProblem>,
    obstacle: Option<&StartObstacle>,
) -> Finding {
    let remedy = obstacle.map(|it| it.remedy.clone());
    let remedy = remedy.or_else(|| problem.map(ModuleProblem::remedy));
    let first = remedy.map_or_else(String::new, |it| format!("{it}; then "));
    let cause = obstacle.map_or_else(String::new, |it| format!(": {}", it.text));
    Finding {
        severity: Health::Critical,
        code: FindingCode::ModuleMissing.into(),
        text: format!(
            "PostgreSQL runs without the server module, so it admits no applications{cause}"
        ),
        command: format!(
            "{first}pgaa-agent node restart. To accept that concurrent writes can be lost: pgaa-agent node \
             allow-without-module"
        ),
        subject: Subject::default(),
    }
}
