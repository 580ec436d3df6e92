//! Which releases can run in one mesh: this one, and the previous one during a rolling upgrade.

use crate::cluster::record::NodeRecord;
use crate::cluster::roster::Roster;
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::NodeId;

/// The major and minor version of the previous release.
const PREVIOUS_RELEASE: (u32, u32) = (0, 6);

/// What an operator does about an agent or a server module from before the previous release.
pub const UPGRADE_PATHS: &str = "A rolling upgrade starts from 0.6.0: upgrade to 0.6.0 first, and restart all servers. \
     Or stop all nodes, both pgaa-agent and PostgreSQL, install this version on each, and start them";

/// How an agent's version relates to this one's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// It can't run beside this one.
    Outdated,
    /// A rolling upgrade starts from it.
    Previous,
    /// This one, or a later one.
    Current,
}

impl Release {
    /// Classifies a version such as "0.6.0". `None` if it can't be parsed.
    #[must_use]
    pub fn of(version: &str) -> Option<Release> {
        let mut numbers = version.split('.').map(|part| part.parse::<u32>().ok());
        let found = (numbers.next()??, numbers.next()??);
        Some(match found.cmp(&PREVIOUS_RELEASE) {
            std::cmp::Ordering::Less => Release::Outdated,
            std::cmp::Ordering::Equal => Release::Previous,
            std::cmp::Ordering::Greater => Release::Current,
        })
    }

    /// Classifies the running agent, which has answered with `generation`. `None` if an earlier run has written the record: after an
    /// upgrade with all nodes stopped, the stored records still have the old versions.
    #[must_use]
    pub fn running(record: &NodeRecord, generation: u64) -> Option<Release> {
        Release::of(&record.versions.agent).filter(|_| record.generation >= generation)
    }
}

/// Names the members that answer, and whose agents are outdated.
#[must_use]
pub fn upgrade_finding(names: &[String]) -> Option<Finding> {
    (!names.is_empty()).then(|| Finding {
        severity: Health::Critical,
        code: FindingCode::UpgradePending.into(),
        text: format!(
            "the agent of {} is too old for this mesh, which refuses its requests. {UPGRADE_PATHS}",
            names.join(", ")
        ),
        command: "stop pgaa-agent and PostgreSQL there, install this version, and start both"
            .to_owned(),
        subject: Subject::default(),
    })
}

/// Why `joiner` can't join: it is older than all members, which may already replicate tables that it lacks.
#[must_use]
pub fn join_obstacle(roster: &Roster, joiner: NodeId) -> Option<String> {
    let members = roster.records.values().filter(|record| record.joined);
    let oldest = members.map(|record| record.versions.schema).min()?;
    let record = roster.records.get(&joiner)?;
    // An agent publishes format 0 until it has seen its server.
    (1..oldest)
        .contains(&record.versions.schema)
        .then(|| format!("upgrade pgaa-agent on {} first", record.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_as_numbers() {
        assert_eq!(Release::of("0.5.9"), Some(Release::Outdated));
        assert_eq!(Release::of("0.6.1"), Some(Release::Previous));
        assert_eq!(Release::of("0.10.0"), Some(Release::Current));
        assert_eq!(Release::of("1.0.0"), Some(Release::Current));
        assert_eq!(Release::of(""), None);
    }
}
