//! Errors of sessions, and which of them are worth a retry.

use pgaa_core::cluster::versions::UPGRADE_PATHS;
use std::time::Duration;
use thiserror::Error;
use tokio_postgres::error::SqlState;

/// The local server did not do what it was asked.
#[derive(Debug, Error)]
pub enum SqlError {
    /// No connection could be made.
    #[error("PostgreSQL does not answer at {address}; is it running there?")]
    Unreachable {
        /// Socket and database.
        address: String,
        /// The driver's error.
        source: tokio_postgres::Error,
    },
    /// The server accepts connections, but not ours.
    #[error("PostgreSQL refuses the connection to {address}: {message}")]
    Rejected {
        /// Socket and database.
        address: String,
        /// SQLSTATE.
        sqlstate: String,
        /// The server's words.
        message: String,
    },
    /// No answer in time, or a lock was not had in time.
    #[error("{what} was not done within {after:?}; pg_stat_activity shows what it waits for")]
    TimedOut {
        /// The statement.
        what: &'static str,
        /// How long it was waited for.
        after: Duration,
    },
    /// The work goes on in the background, and a retry finds its result.
    #[error("{what} waits for {on}")]
    Waiting {
        /// The work.
        what: &'static str,
        /// What delays it.
        on: String,
    },
    /// The server refused a statement.
    #[error("PostgreSQL refused {what}: {message} ({sqlstate}){}", detail_and_hint(.detail, .hint))]
    Refused {
        /// The statement.
        what: &'static str,
        /// SQLSTATE.
        sqlstate: String,
        /// The server's words.
        message: String,
        /// The error's detail.
        detail: Option<String>,
        /// The server's hint.
        hint: Option<String>,
    },
    /// The connection broke; whether the statement was done isn't known.
    #[error("the connection broke during {what}")]
    Lost {
        /// The statement.
        what: &'static str,
        /// The driver's error.
        source: tokio_postgres::Error,
    },
    /// A newer agent has migrated the database.
    #[error(
        "this agent is too old for the database, which has format {found}; it knows format {known}. \
         Install the newer pgaa-agent again"
    )]
    AgentTooOld {
        /// The database's newest migration.
        found: u32,
        /// This agent's.
        known: u32,
    },
    /// The server has not restarted since a release before the previous one.
    #[error("PostgreSQL runs version {found} of the server module. {UPGRADE_PATHS}")]
    ModuleTooOld {
        /// The loaded version.
        found: i32,
    },
    /// The server answered something that doesn't fit.
    #[error("{what}: {found}")]
    Unexpected {
        /// The statement or step.
        what: &'static str,
        /// The problem, and the next step.
        found: String,
    },
}

/// An error with everything that caused it, in one line for people.
pub(crate) fn error_chain(error: &SqlError) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        text.push_str(&format!(": {cause}"));
        source = cause.source();
    }
    text
}

fn detail_and_hint(detail: &Option<String>, hint: &Option<String>) -> String {
    let mut text = String::new();
    for (word, part) in [("detail", detail), ("hint", hint)] {
        if let Some(part) = part {
            text.push_str(&format!("; {word}: {part}"));
        }
    }
    text
}

impl SqlError {
    /// The SQLSTATE, if the statement has lacked a resource or exceeded a limit.
    pub(crate) fn shortage(&self) -> Option<&str> {
        let SqlError::Refused { sqlstate, .. } = self else {
            return None;
        };
        (sqlstate.starts_with("53") || sqlstate == "54000").then_some(sqlstate.as_str())
    }

    /// May the same step succeed later with nobody doing anything?
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            SqlError::Unreachable { .. }
            | SqlError::TimedOut { .. }
            | SqlError::Waiting { .. }
            | SqlError::Lost { .. } => true,
            SqlError::Rejected { sqlstate, .. } => is_transient_class(sqlstate),
            SqlError::Refused { sqlstate, .. } => is_transient_class(sqlstate),
            SqlError::Unexpected { .. }
            | SqlError::AgentTooOld { .. }
            | SqlError::ModuleTooOld { .. } => false,
        }
    }

    /// Has the server refused a statement for good?
    #[must_use]
    pub fn is_refused(&self) -> bool {
        matches!(self, SqlError::Refused { .. }) && !self.is_transient()
    }

    /// Is it that the database doesn't exist?
    #[must_use]
    pub fn no_such_database(&self) -> bool {
        matches!(self, SqlError::Rejected { sqlstate, .. }
            if sqlstate == SqlState::INVALID_CATALOG_NAME.code())
    }

    /// Is it that another row is there that can't exist beside this one?
    pub(crate) fn has_conflicting_row(&self) -> bool {
        let states = [SqlState::UNIQUE_VIOLATION, SqlState::EXCLUSION_VIOLATION];
        matches!(self, SqlError::Refused { sqlstate, .. }
            if states.iter().any(|state| state.code() == sqlstate))
    }

    pub(crate) fn from_driver(
        what: &'static str,
        after: Duration,
        source: tokio_postgres::Error,
    ) -> SqlError {
        let Some(error) = source.as_db_error() else {
            return SqlError::Lost { what, source };
        };
        let timed_out = [SqlState::QUERY_CANCELED, SqlState::LOCK_NOT_AVAILABLE];
        if timed_out.contains(error.code()) {
            return SqlError::TimedOut { what, after };
        }
        SqlError::Refused {
            what,
            sqlstate: error.code().code().to_owned(),
            message: error.message().to_owned(),
            detail: error.detail().map(str::to_owned),
            hint: error.hint().map(str::to_owned),
        }
    }
}

/// Classes of SQLSTATE that pass by themselves: connections (08), transactions that met one
/// another (40), resources (53), objects in use (55), shutdowns and cancellations (57), and
/// pglogical's own connections to other nodes, which it reports as XX000.
fn is_transient_class(sqlstate: &str) -> bool {
    ["08", "40", "53", "55", "57", "XX"]
        .iter()
        .any(|class| sqlstate.starts_with(class))
}

/// The server's words, and what helps where it doesn't know a setting that `pinned` names.
pub(super) fn rejection_message(error: &tokio_postgres::error::DbError) -> String {
    let message = error.message().to_owned();
    if *error.code() == SqlState::UNDEFINED_OBJECT && message.contains("configuration parameter") {
        format!("{message}; it is older than 15.8: install the newest minor version")
    } else {
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(sqlstate: &str) -> SqlError {
        SqlError::Refused {
            what: "x",
            sqlstate: sqlstate.to_owned(),
            message: "no".to_owned(),
            detail: None,
            hint: Some("do y".to_owned()),
        }
    }

    #[test]
    fn errors_know_whether_to_retry_and_carry_the_hint() {
        assert!(refused("40001").is_transient());
        assert!(!refused("42501").is_transient());
        assert!(refused("42501").to_string().ends_with("; hint: do y"));
        assert!(
            !SqlError::Unexpected {
                what: "x",
                found: String::new()
            }
            .is_transient()
        );
    }
}
