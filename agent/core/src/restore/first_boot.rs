//! Decides a first boot from `[restore]` and the repository's contents: see `docs/design/backup.md`.

use super::Target;
use crate::backup::Stanza;
use crate::backup::coverage::archive_period;
use crate::backup::meshes::Meshes;
use crate::backup::repository::StanzaContents;
use crate::time::{Mono, Wall};
use std::time::Duration;

/// The allowance for an upload.
const SLACK: Duration = Duration::from_secs(10);

/// `[restore]`
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreSettings {
    /// `restore.target_time`; `None` for a mesh that begins empty.
    pub target: Option<Target>,
    /// Is that time `"auto"`: the latest state if there is one?
    pub is_automatic: bool,
    /// `restore.mesh`
    pub mesh: Option<String>,
    /// `restore.drill`
    pub is_drill: bool,
}

/// How a new mesh gets its database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FirstBoot {
    /// The repository has no backups.
    StartEmpty,
    /// Restore the mesh from the backups.
    Restore {
        /// The recovery target.
        target: Target,
        /// The mesh to restore; by default the only line of descent.
        mesh: Option<String>,
    },
    /// Another mesh may still be running.
    Wait {
        /// When it has last written to the repository.
        archived_at: Wall,
        /// The time until it counts as lost, unless it writes again.
        left: Duration,
    },
    /// The mesh has continued its backups in this other place.
    Superseded(String),
    /// This stanza can't be read, and may have backups.
    Unreadable(Stanza, String),
}

impl RestoreSettings {
    /// The section as one word for the backups' annotations, if it names a state that later meshes supersede.
    #[must_use]
    pub fn request_label(&self) -> Option<String> {
        let mesh = self.mesh.as_deref().map(str::to_ascii_lowercase);
        match self.target? {
            Target::Time(us) => Some(format!("{us}@{}", mesh.unwrap_or_default())),
            Target::Latest | Target::Lsn(_) => Some(format!("latest@{}", mesh?)),
        }
    }

    /// May the mesh start empty, if the repository has no backups?
    #[must_use]
    pub fn allows_empty(&self) -> bool {
        self.is_automatic && self.mesh.is_none() && !self.is_drill
    }

    /// `archive_timeout_s` is assumed for an owner that hasn't stored its own.
    #[must_use]
    pub fn decide(
        &self,
        contents: &[StanzaContents],
        archive_timeout_s: u32,
        silence: Duration,
    ) -> FirstBoot {
        let meshes = Meshes::new(contents.to_vec(), None);
        let request = self.request_label().filter(|_| !self.is_drill);
        let successor = request.and_then(|it| meshes.newest_restored_by(&it));
        // No operator has decided that the old mesh is lost.
        let is_unattended = successor.is_some() || self.is_automatic && !self.is_drill;
        let newest = contents
            .iter()
            .filter_map(|it| Some((last_write(it)?, it.coverage.as_ref())))
            .max_by_key(|(at, _)| *at);
        if let Some((archived_at, coverage)) = newest.filter(|_| is_unattended) {
            if let Some(place) = coverage.and_then(|it| it.moved_to.clone()) {
                return FirstBoot::Superseded(place);
            }
            let stored = coverage.and_then(|it| it.archive_timeout_s);
            let left = silence_of_loss(stored.unwrap_or(archive_timeout_s)).saturating_sub(silence);
            if !left.is_zero() {
                return FirstBoot::Wait { archived_at, left };
            }
        }
        if self.allows_empty() && meshes.all().is_empty() {
            let unreadable = |it: &StanzaContents| {
                Some(FirstBoot::Unreadable(
                    it.stanza.clone(),
                    it.problem.clone()?,
                ))
            };
            return contents
                .iter()
                .find_map(unreadable)
                .unwrap_or(FirstBoot::StartEmpty);
        }
        FirstBoot::Restore {
            target: self
                .target
                .filter(|_| successor.is_none())
                .unwrap_or(Target::Latest),
            mesh: successor
                .map(|it| it.label.id.to_string())
                .or(self.mesh.clone()),
        }
    }
}

/// A mesh whose repository has been silent for this long counts as lost. By then the owner of the backups has failed to archive two WAL
/// segments.
#[must_use]
pub fn silence_of_loss(archive_timeout_s: u32) -> Duration {
    archive_period(archive_timeout_s) * 2 + SLACK
}

/// Measures a repository's silence. It compares no wall clocks, because any of them may be wrong.
#[derive(Debug, Default)]
pub struct SilenceTimer {
    /// The last writes, and when this machine first saw them.
    seen: Option<(Vec<Wall>, Mono)>,
}

impl SilenceTimer {
    /// For how long this machine has seen no change. `heartbeats` reveal a running mesh whose backup owner doesn't archive.
    pub fn observe(
        &mut self,
        contents: &[StanzaContents],
        heartbeats: impl IntoIterator<Item = Wall>,
        now: Mono,
    ) -> Duration {
        let writes: Vec<Wall> = contents
            .iter()
            .filter_map(last_write)
            .chain(heartbeats)
            .collect();
        self.seen.take_if(|(before, _)| *before != writes);
        now.since(self.seen.get_or_insert((writes, now)).1)
    }
}

fn last_write(contents: &StanzaContents) -> Option<Wall> {
    let backups = contents.backups.iter().map(|it| it.stopped_at);
    backups
        .chain(contents.archived_at)
        .chain(contents.coverage.as_ref().map(|it| it.until))
        .max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::repository::tests::{backup, stanza};

    const LATEST: FirstBoot = FirstBoot::Restore {
        target: Target::Latest,
        mesh: None,
    };
    const WAIT: FirstBoot = FirstBoot::Wait {
        archived_at: Wall(1_000),
        left: Duration::from_secs(1),
    };

    fn automatic() -> RestoreSettings {
        RestoreSettings {
            target: Some(Target::Latest),
            is_automatic: true,
            ..RestoreSettings::default()
        }
    }

    #[test]
    fn a_mesh_starts_empty_only_without_backups_and_never_beside_one_that_archives() {
        let decide = |contents: &StanzaContents, now| {
            automatic().decide(std::slice::from_ref(contents), 60, Duration::from_secs(now))
        };
        assert_eq!(
            automatic().decide(&[], 60, Duration::from_secs(129)),
            FirstBoot::StartEmpty
        );
        let mut contents = stanza(1, Vec::new(), Some(1_000));
        assert_eq!(decide(&contents, 129), WAIT, "its first backup is running");
        assert_eq!(decide(&contents, 130), FirstBoot::StartEmpty);
        contents.problem = Some("missing stanza data".to_owned());
        assert!(matches!(decide(&contents, 130), FirstBoot::Unreadable(..)));
        contents.backups.push(backup(1, 2, None));
        assert_eq!(
            (decide(&contents, 129), decide(&contents, 130)),
            (WAIT, LATEST)
        );
        let drill = RestoreSettings {
            is_drill: true,
            ..automatic()
        };
        assert_eq!(
            drill.decide(&[contents], 60, Duration::from_secs(129)),
            LATEST
        );
    }

    #[test]
    fn silence_counts_from_the_first_sight_of_the_newest_write() {
        let mut timer = SilenceTimer::default();
        let mut observe = |written, heartbeat, now| {
            let from_the_future = stanza(2, Vec::new(), Some(i64::MAX));
            timer
                .observe(
                    &[stanza(1, Vec::new(), Some(written)), from_the_future],
                    heartbeat,
                    Mono(now),
                )
                .as_secs()
        };
        assert_eq!(observe(1_000, None, 500_000), 0);
        assert_eq!(observe(1_000, None, 560_000), 60);
        assert_eq!(observe(9_000, None, 570_000), 0);
        assert_eq!(observe(9_000, Some(Wall(5)), 580_000), 0);
        assert_eq!(observe(9_000, Some(Wall(5)), 590_000), 10);
    }

    #[test]
    fn a_time_is_restored_only_once() {
        let at = |us| RestoreSettings {
            target: Some(Target::Time(us)),
            ..RestoreSettings::default()
        };
        let mut restored = [stanza(1, vec![backup(1, 2, None)], Some(1_000))];
        restored[0].restore_request = at(5).request_label();
        assert_eq!(at(5).decide(&restored, 60, Duration::from_secs(129)), WAIT);
        let again = at(5).decide(&restored, 60, Duration::from_secs(130));
        assert!(matches!(
            again,
            FirstBoot::Restore {
                target: Target::Latest,
                mesh: Some(_)
            }
        ));
        assert_eq!(
            at(6).decide(&restored, 60, Duration::from_secs(129)),
            FirstBoot::Restore {
                target: Target::Time(6),
                mesh: None
            }
        );
    }
}
