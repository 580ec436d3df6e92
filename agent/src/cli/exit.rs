//! The exit codes, and the failures that map to them.

use pgaa_base::config::ConfigError;
use pgaa_core::finding::Health;
use pgaa_network::control::client::ClientError;
use std::fmt;
use std::process::ExitCode;

/// The exit codes; from 64 on those of sysexits(3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// All is well.
    Ok = 0,
    /// The node works but needs attention, or a command was refused.
    Degraded = 1,
    /// An operator has to act now.
    Critical = 2,
    /// The agent can't be reached.
    Unreachable = 3,
    /// It took too long.
    TimedOut = 4,
    /// Wrong arguments.
    Usage = 64,
    /// Not allowed.
    Permission = 77,
    /// The configuration is wrong.
    Configuration = 78,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

impl From<Health> for Exit {
    fn from(health: Health) -> Exit {
        match health {
            Health::Ok => Exit::Ok,
            Health::Degraded => Exit::Degraded,
            Health::Critical => Exit::Critical,
        }
    }
}

/// A command that could not do what was asked.
#[derive(Debug)]
pub struct CommandFailure {
    /// The code it ends with.
    pub exit: Exit,
    /// The message for standard error, with the next step. It may be empty.
    pub text: String,
}

impl CommandFailure {
    /// Makes one.
    #[must_use]
    pub fn new(exit: Exit, text: impl Into<String>) -> CommandFailure {
        CommandFailure {
            exit,
            text: text.into(),
        }
    }
}

impl fmt::Display for CommandFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl From<ClientError> for CommandFailure {
    fn from(error: ClientError) -> CommandFailure {
        let exit = match &error {
            ClientError::NotRunning { .. } | ClientError::Broken { .. } => Exit::Unreachable,
            ClientError::Permission { .. } => Exit::Permission,
            ClientError::TimedOut { .. } => Exit::TimedOut,
            ClientError::Answered { .. } | ClientError::OtherVersion => Exit::Degraded,
        };
        CommandFailure::new(exit, error.to_string())
    }
}

impl From<ConfigError> for CommandFailure {
    fn from(error: ConfigError) -> CommandFailure {
        CommandFailure::new(Exit::Configuration, error.to_string())
    }
}

impl From<anyhow::Error> for CommandFailure {
    fn from(error: anyhow::Error) -> CommandFailure {
        let mut text = format!("{error:#}");
        // By its words: a program that was called says it as well.
        if text.contains("No space left on device") {
            text.push_str("; free some space or enlarge that disk: df -h");
        }
        CommandFailure::new(Exit::Degraded, text)
    }
}

impl From<std::io::Error> for CommandFailure {
    fn from(error: std::io::Error) -> CommandFailure {
        // `status | head` closes the pipe: that is no failure of ours.
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            CommandFailure::new(Exit::Ok, "")
        } else {
            CommandFailure::new(Exit::Degraded, error.to_string())
        }
    }
}
