//! What `status` says about the library that pgaa preloads into PostgreSQL.

use crate::status::{Finding, FindingCode, Health};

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
    /// The node replicates without the module, so it is only degraded.
    #[must_use]
    pub fn finding(&self) -> Finding {
        let remedy = match self {
            ModuleProblem::NotShipped(major) => format!(
                "install a pgaa-agent that was built for PostgreSQL {major}, then run pgaa-agent provision"
            ),
            ModuleProblem::NotExecutable(path) => format!(
                "mount the file system of {path} without noexec, then run pgaa-agent provision"
            ),
            ModuleProblem::NotPreloaded(path) => format!(
                "run pgaa-agent provision; if you override shared_preload_libraries, add {path}"
            ),
        };
        Finding {
            severity: Health::Degraded,
            code: FindingCode::ModuleMissing.into(),
            text: "PostgreSQL runs without this agent's server module, so a late change can overwrite a newer row".to_owned(),
            command: format!("{remedy}; restart the agent, then pgaa-agent node restart"),
        }
    }
}
