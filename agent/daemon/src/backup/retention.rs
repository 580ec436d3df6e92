//! Expires backups by the owner's retention, also in former owners' stanzas.

use super::archive::find_stanza;
use crate::state::agent::AgentState;
use log::{info, warn};
use pgaa_backup::{BackupError, PgBackRest};
use pgaa_base::config::Keep;
use pgaa_core::backup::meshes::MeshLabel;
use pgaa_core::backup::repository::{BackupSet, StanzaContents, restore_windows};
use pgaa_core::backup::{BackupKind, Stanza};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::NodeId;
use pgaa_core::time::Wall;

/// A clock that is ahead would make recent backups look old. A jump makes a backup due before any finding shows it, so the clock is
/// compared with the heartbeats of the other nodes.
pub(super) fn may_expire(node: &AgentState) -> bool {
    const SKEW_MS_MAX: i64 = 3_600_000;
    let mut options = node.settings.backup.options.iter();
    if options.any(|(name, value)| name == "expire-auto" && value == "n") {
        return false;
    }
    let (Some(_), Some(facts)) = (node.settings.backup.keep.days, node.server.last_facts()) else {
        return node.settings.backup.keep.days.is_none();
    };
    let members = node
        .cluster
        .with_roster(Roster::members)
        .unwrap_or_default();
    let others = facts
        .heartbeats
        .iter()
        .filter(|(of, _)| **of != node.id() && members.contains(of));
    let newest = others.map(|(_, it)| it.sent_at).max();
    newest.is_none_or(|it| node.clocks.wall().0.saturating_sub(it.0) < SKEW_MS_MAX)
}

/// The stanzas of `idle`, this mesh's nodes that don't archive. One of an unknown node may be another mesh's.
pub(super) fn former_stanzas(
    contents: &[StanzaContents],
    own: &Stanza,
    idle: &[NodeId],
) -> Vec<Stanza> {
    let others = contents.iter().map(|contents| &contents.stanza);
    let former = others.filter(|stanza| {
        let owner = stanza.parts().map(|(node, _)| node);
        *stanza != own && owner.is_some_and(|owner| idle.contains(&owner))
    });
    former.cloned().collect()
}

/// Labels former owners' stanzas of releases before 0.3.0, so that a machine without this roster knows their mesh.
pub(super) async fn label_stanzas(
    tool: &PgBackRest,
    contents: &[StanzaContents],
    former: &[Stanza],
    mesh: &MeshLabel,
) {
    let unlabelled = contents
        .iter()
        .filter(|it| it.mesh.is_none() && former.contains(&it.stanza));
    for (stanza, backup) in unlabelled.filter_map(|it| Some((&it.stanza, it.backups.last()?))) {
        if let Err(error) = tool.label(stanza, &backup.label, mesh).await {
            warn!("{stanza} can't be labelled with its mesh: {error}");
        }
    }
}

/// The first moment that has to stay possible to restore, where what this node has alone reaches
/// back so far; `None` while what others have is still part of it.
fn kept_from(contents: &[StanzaContents], own: &Stanza, keep: Keep, now: Wall) -> Option<Wall> {
    const DAY_MS: i64 = 24 * 3_600 * 1_000;
    let own = find_stanza(contents, own)?;
    let full = own.backups.iter().filter(|b| b.kind == BackupKind::Full);
    let mut full: Vec<Wall> = full.map(|backup| backup.stopped_at).collect();
    full.sort_unstable_by_key(|stopped_at| std::cmp::Reverse(*stopped_at));
    match keep.days {
        _ if full.is_empty() => None,
        Some(days) => Some(Wall(now.0.saturating_sub(i64::from(days) * DAY_MS))),
        // The oldest of those that are kept: there may be more for a moment.
        None => full.get(usize::from(keep.full).saturating_sub(1)).copied(),
    }
}

fn full_backups(contents: &StanzaContents) -> impl Iterator<Item = &BackupSet> {
    let backups = contents.backups.iter();
    backups.filter(|it| it.kind == BackupKind::Full)
}

/// The first moment that `backup.keep_full` covers, if the mesh has that many routine full backups.
///
/// A stanza's first backup and one that ends a gap are not routine. Otherwise a few changes of the backup owner would expire all older
/// backups.
fn routine_retention_start(
    contents: &[StanzaContents],
    of_mesh: &[Stanza],
    keep: Keep,
) -> Option<Wall> {
    let stanzas = contents.iter().filter(|it| of_mesh.contains(&it.stanza));
    let later = stanzas.flat_map(|it| full_backups(it).skip(1));
    let routine = later.filter(|it| it.gap_since.is_none());
    let mut ends: Vec<Wall> = routine.map(|it| it.stopped_at).collect();
    ends.sort_unstable_by_key(|end| std::cmp::Reverse(*end));
    ends.get(usize::from(keep.full).saturating_sub(1)).copied()
}

/// How many full backups a stanza needs to restore every moment since `from`.
fn full_backups_to_keep(contents: &StanzaContents, from: Option<Wall>, keep: Keep) -> usize {
    let later = full_backups(contents).filter(|it| Some(it.stopped_at) > from);
    (later.count() + 1).max(keep.full.into())
}

/// Former owners' stanzas go by the same retention. pgBackRest always keeps the last full backup
/// of a stanza: one that ends before all that the retention keeps is removed whole.
pub(super) async fn expire_stanzas(
    node: &AgentState,
    tool: &PgBackRest,
    contents: &[StanzaContents],
    own: &Stanza,
    former: &[Stanza],
) -> Result<(), BackupError> {
    let keep = node.settings.backup.keep;
    let routine = routine_retention_start(
        contents,
        &[former, std::slice::from_ref(own)].concat(),
        keep,
    );
    let count = |stanza| {
        let counted = find_stanza(contents, stanza).filter(|_| keep.days.is_none());
        counted.map(|it| full_backups_to_keep(it, routine, keep))
    };
    let mut from = kept_from(contents, own, keep, node.clocks.wall());
    if keep.days.is_none() {
        from = from.min(routine);
    }
    for stanza in former {
        let all = restore_windows(contents);
        let until = all
            .iter()
            .filter(|w| w.stanza == *stanza)
            .map(|w| w.until)
            .max();
        // If its WAL could not be listed, its window only seems to end with its last backup.
        let is_listed = find_stanza(contents, stanza)
            .is_some_and(|it| it.archived_at.is_some() || it.wal_last.is_none());
        let outlived =
            is_listed && from.is_some_and(|from| until.is_some_and(|until| until < from));
        let gone = if outlived {
            tool.remove_stanza(stanza).await
        } else {
            tool.expire(stanza, count(stanza)).await
        };
        match gone {
            Ok(()) if outlived => {
                info!("{stanza} was removed: all its backups have expired")
            }
            Ok(()) => {}
            Err(error) => warn!("the expired backups in {stanza} can't be removed: {error}"),
        }
    }
    tool.expire(own, count(own)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgaa_core::ids::{Lsn, NodeId};
    use uuid::Uuid;

    fn stanza(node: u128) -> Stanza {
        Stanza::new(NodeId(Uuid::from_u128(node)), 1)
    }

    fn contents(node: u128, days: &[i64]) -> StanzaContents {
        let at = |day: &i64| Wall(day * 24 * 3_600 * 1_000);
        let backups = days.iter().map(|day| BackupSet {
            label: String::new(),
            kind: BackupKind::Full,
            started_at: at(day),
            stopped_at: at(day),
            wal_start: Lsn(0),
            wal_stop: Lsn(0),
            size_bytes: 0,
            stored_bytes: 0,
            damaged_pages: false,
            node_name: String::new(),
            gap_since: None,
        });
        StanzaContents {
            stanza: stanza(node),
            backups: backups.collect(),
            wal_last: None,
            archived_at: None,
            major: None,
            problem: None,
            running: false,
            mesh: None,
            coverage: None,
            restore_request: None,
        }
    }

    #[test]
    fn what_others_have_counts_until_the_owner_has_enough_itself() {
        let now = contents(1, &[30]).backups[0].stopped_at;
        let from = |days: &[i64], keep| {
            let from = kept_from(&[contents(1, days)], &stanza(1), keep, now);
            from.map(|from| from.0 / (24 * 3_600 * 1_000))
        };
        let by_count = Keep {
            full: 2,
            days: None,
            differential: None,
        };
        assert_eq!(from(&[20], by_count), None);
        assert_eq!(from(&[20, 27], by_count), Some(20));
        assert_eq!(from(&[13, 27, 20], by_count), Some(20));
        let by_days = Keep {
            days: Some(14),
            ..by_count
        };
        assert_eq!(from(&[20, 27], by_days), Some(16));
        assert_eq!(from(&[], by_days), None);
    }

    #[test]
    fn changes_of_the_owner_expire_nothing() {
        let keep = Keep {
            full: 2,
            days: None,
            differential: None,
        };
        let kept = |all: &[StanzaContents]| {
            let from = routine_retention_start(all, &[stanza(1), stanza(2)], keep);
            full_backups_to_keep(&all[0], from, keep)
        };
        assert_eq!(kept(&[contents(1, &[7, 14, 21])]), 2);
        // The second node takes over on day 15, and the first again on days 16 and 17.
        let with_takeovers = |days: &[i64]| {
            let mut first = contents(1, days);
            first.backups[2].gap_since = Some(Wall(1));
            first.backups[3].gap_since = Some(Wall(1));
            [first, contents(2, &[15])]
        };
        assert!(kept(&with_takeovers(&[7, 14, 16, 17])) >= 4);
        assert_eq!(kept(&with_takeovers(&[7, 14, 16, 17, 21])), 4);
        assert_eq!(kept(&with_takeovers(&[7, 14, 16, 17, 21, 28])), 2);
    }

    #[test]
    fn only_stanzas_of_known_nodes_that_archive_no_more_are_former_ones() {
        let all = [contents(1, &[1]), contents(2, &[1]), contents(3, &[1])];
        let idle = [1, 3].map(|node| NodeId(Uuid::from_u128(node)));
        assert_eq!(former_stanzas(&all, &stanza(1), &idle), [stanza(3)]);
    }
}
