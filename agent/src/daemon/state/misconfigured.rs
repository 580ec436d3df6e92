//! The error with which the agent refuses to start.

/// What a person has to correct before the agent can run.
#[derive(Debug, thiserror::Error)]
#[error("the agent can't start with this configuration")]
pub struct Misconfigured(#[source] pub(in crate::daemon) anyhow::Error);
