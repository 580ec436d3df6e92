//! One round of the check: what was named is compared behind a fence. `repair` does the rest.

mod host;
mod order;
mod reading;

use super::RowState;
use super::changing::find_missed;
use super::collision_lease::{CollisionLease, request_lease};
use super::repair::{DivergentRow, repair_all};
use super::rule::{Reason, RowResolution, from_healthy_node, resolve_by_node, resolve_row};
use crate::verify::{KEYS_MAX, Key, TABLES_AT_ONCE, split_into_batches};
use futures_util::future::try_join_all;
use reading::{BATCHES_AT_ONCE, read_with_few_deletes};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;

pub use crate::verify::ComparisonFailure;
pub use host::Rows;
pub use order::{
    Collision, Content, Repair, RepairOutcome, RightVersion, RowValues, ValuePart, Winner,
};
pub(super) use reading::read_rows;

/// The result of a round for one table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckedTable {
    /// The rows that are equal on all nodes, or exist on none.
    pub equal: BTreeSet<Key>,
    /// The equal rows that another node has ordered repairs of.
    pub awaited: BTreeSet<Key>,
    /// The equal rows that another node has deleted.
    pub deleted_elsewhere: BTreeSet<Key>,
    /// The equal rows that this node has deleted, and a repair has brought back.
    pub restored: BTreeSet<Key>,
    /// Rows that were repaired on at least one node, and need another check.
    pub repaired: Vec<Key>,
    /// Rows that are being written or can't be repaired now, and need another check.
    pub open: Vec<Key>,
    /// Other rows that were met, and may be wrong as well.
    pub conflicting: BTreeSet<Key>,
    /// The resolutions of the rows that differed in two readings with a fence between them.
    pub resolutions: BTreeMap<Key, RowResolution>,
    /// Why some are open that will stay so without help, for people.
    pub problems: BTreeMap<Key, String>,
    /// Rows that have lost a collision, and the newer row that has their unique value.
    pub outlived: BTreeMap<Key, Key>,
    /// Why the table could not be checked to the end.
    pub failed: Option<String>,
    /// Were rows left untried, because another node decides the table's collisions? That node has most likely queued the same rows.
    pub has_yielded: bool,
}

/// Checks the rows with these keys, and repairs them where `repair` says so.
pub async fn check_rows<H: Rows>(
    host: &H,
    candidates: &BTreeMap<String, Vec<Key>>,
    repair: bool,
) -> Result<BTreeMap<String, CheckedTable>, ComparisonFailure> {
    host.fence().await?;
    let mut tables: Vec<TableCheck<'_>> = Vec::new();
    let mut unread = candidates.iter().peekable();
    while let Some(group) = next_group(&mut unread, TABLES_AT_ONCE, |(_, keys)| keys.len()) {
        let reads = group
            .into_iter()
            .map(|(table, keys)| first_observation(host, table, keys));
        tables.extend(try_join_all(reads).await?);
    }
    if tables.iter().any(|table| !table.unlike.is_empty()) {
        host.fence().await?;
    }
    let differing: Vec<_> = tables
        .iter_mut()
        .filter(|table| !table.unlike.is_empty())
        .collect();
    let (mut differing, mut window) = (differing.into_iter().peekable(), Window::default());
    while let Some(group) = next_group(&mut differing, window.next(host), |it| it.unlike.len()) {
        try_join_all(
            group
                .into_iter()
                .map(|table| table.recheck_and_repair(host, repair)),
        )
        .await?;
    }
    let rounds = tables.into_iter().map(|it| (it.table.to_owned(), it.round));
    Ok(rounds.collect())
}

/// The next tables that share round trips. Together they have no more rows than one batch, because a repair expires.
fn next_group<T>(
    tables: &mut Peekable<impl Iterator<Item = T>>,
    at_once: usize,
    rows_of: impl Fn(&T) -> usize,
) -> Option<Vec<T>> {
    let first = tables.next()?;
    let (mut rows, mut group) = (rows_of(&first), vec![first]);
    while group.len() < at_once
        && let Some(table) = tables.next_if(|table| rows + rows_of(table) <= KEYS_MAX)
    {
        rows += rows_of(&table);
        group.push(table);
    }
    Some(group)
}

/// How many tables are repaired side by side. It shrinks after slow answers, and grows again.
#[derive(Default)]
struct Window(Option<usize>);

impl Window {
    /// The size of the next group.
    fn next<H: Rows>(&mut self, host: &H) -> usize {
        let last = self.0.unwrap_or(TABLES_AT_ONCE);
        let next = if host.take_congestion() {
            last / 4
        } else {
            last * 2
        };
        *self.0.insert(next.clamp(1, TABLES_AT_ONCE))
    }
}

/// One table in a round.
struct TableCheck<'a> {
    table: &'a str,
    round: CheckedTable,
    /// The rows that differed at the first reading.
    unlike: RowStates,
}

async fn first_observation<'a, H: Rows>(
    host: &H,
    table: &'a str,
    keys: &[Key],
) -> Result<TableCheck<'a>, ComparisonFailure> {
    let (mut round, mut unlike) = (CheckedTable::default(), RowStates::new());
    match read_with_few_deletes(host, table, keys).await {
        Err(failure) => round.fail(host, failure).await?,
        Ok(read_at) => {
            let nodes = host.nodes();
            for (key, (_, states)) in read_at {
                match resolve_row(&nodes, &states) {
                    RowResolution::Equal => round.note_equal(host, key, &states),
                    RowResolution::Stays(..) | RowResolution::Goes(..) => {
                        drop(unlike.insert(key, states))
                    }
                }
            }
        }
    }
    Ok(TableCheck {
        table,
        round,
        unlike,
    })
}

/// The row's state on each node, in the order of [`Rows::nodes`].
type RowStates = BTreeMap<Key, Vec<RowState>>;

impl CheckedTable {
    /// A table that can't be checked keeps no other waiting. Where a node doesn't answer, the whole check
    /// fails instead.
    async fn fail<H: Rows>(
        &mut self,
        host: &H,
        failure: ComparisonFailure,
    ) -> Result<(), ComparisonFailure> {
        host.fence().await?;
        self.failed = Some(failure.to_string());
        Ok(())
    }

    /// Is there something that people should know?
    #[must_use]
    pub fn has_problems(&self) -> bool {
        self.failed.is_some() || !self.problems.is_empty()
    }

    /// Does all that is open wait for people?
    #[must_use]
    pub fn awaits_operator(&self) -> bool {
        let told = |key: &Key| self.problems.contains_key(key) || self.conflicting.contains(key);
        self.repaired.is_empty() && self.open.iter().all(told)
    }

    /// The rows that have blocked a repair, and that this round has not checked. Their own check must decide the collision.
    #[must_use]
    pub fn unchecked_rivals(&self) -> Vec<Key> {
        let is_new = |key: &&Key| {
            !self.has_yielded
                && !self.outlived.contains_key(*key)
                && !self.resolutions.contains_key(*key)
                && !self.equal.contains(*key)
        };
        self.conflicting.iter().filter(is_new).cloned().collect()
    }

    /// Adds the repairs of a later round that has checked other rows.
    pub fn add_repairs(&mut self, later: CheckedTable) {
        self.repaired.extend(later.repaired);
        self.conflicting.extend(later.conflicting);
        self.outlived.extend(later.outlived);
    }

    fn note_equal<H: Rows>(&mut self, host: &H, key: Key, states: &[RowState]) {
        let me = host.me();
        let nodes = host.nodes();
        let mut all = nodes.iter().zip(states);
        if all.any(|(node, one)| *node != me && one.ordered) {
            self.awaited.insert(key.clone());
        }
        for (node, one) in nodes
            .iter()
            .zip(states)
            .filter(|(_, one)| one.deleted_us.is_some())
        {
            if *node != me {
                self.deleted_elsewhere.insert(key.clone());
            } else if one.row.is_some_and(|row| row.repaired) {
                self.restored.insert(key.clone());
            }
        }
        self.equal.insert(key);
    }
}

impl TableCheck<'_> {
    /// Reads the rows that differed once more, and repairs them if `repair` is set.
    async fn recheck_and_repair<H: Rows>(
        &mut self,
        host: &H,
        repair: bool,
    ) -> Result<(), ComparisonFailure> {
        match self.settle_batches(host, repair).await {
            Ok(()) => Ok(()),
            Err(failure) => self.round.fail(host, failure).await,
        }
    }

    /// A repair expires some seconds after its rows were read, so a few batches are read and repaired before the next ones.
    async fn settle_batches<H: Rows>(
        &mut self,
        host: &H,
        repair: bool,
    ) -> Result<(), ComparisonFailure> {
        let TableCheck {
            table,
            round,
            unlike,
        } = self;
        // The newest row decides a collision, which settles the others too. This order also keeps a commit's rows together.
        let newest = |key: &Key| unlike.get(key)?.iter().filter_map(|it| it.row?.stamp).max();
        let mut keys: Vec<Key> = unlike.keys().cloned().collect();
        keys.sort_by_cached_key(|key| Reverse(newest(key)));
        let (mut batches, mut at_once) = (split_into_batches(&keys), 1);
        let mut is_granted = None;
        while !batches.is_empty() {
            if is_granted == Some(false) {
                round.has_yielded = true;
                round.open.extend(batches.concat());
                break;
            }
            let some = Vec::from_iter(batches.drain(..at_once.min(batches.len()))).concat();
            let wrong = confirm_differences(host, table, unlike, (&some, repair), round).await?;
            let is_doubtful = |it: &DivergentRow| {
                matches!(
                    it.resolution,
                    RowResolution::Stays(_, Reason::DeletesUnknown)
                )
            };
            if repair && wrong.iter().any(is_doubtful) {
                host.note_doubtful_restore(table).await?;
            }
            match repair {
                true if wrong.is_empty() => {}
                true => is_granted = repair_all(host, table, &wrong, round).await?.or(is_granted),
                false => round.open.extend(wrong.into_iter().map(|one| one.key)),
            }
            at_once = match !batches.is_empty() && host.take_congestion() {
                true => at_once.div_ceil(2),
                false => BATCHES_AT_ONCE.min(at_once * 2),
            };
        }
        // After an error a repair may still be in transit, so the lease is then left to expire instead of being released.
        if is_granted.is_some() {
            request_lease(host, table, CollisionLease::Release).await?;
        }
        Ok(())
    }
}

/// Returns the rows that differ in both readings.
async fn confirm_differences<H: Rows>(
    host: &H,
    table: &str,
    before: &RowStates,
    (keys, repair): (&[Key], bool),
    round: &mut CheckedTable,
) -> Result<Vec<DivergentRow>, ComparisonFailure> {
    let nodes = host.nodes();
    let (mut wrong, damaged) = (Vec::new(), host.damaged());
    for (key, (read_at, states)) in read_rows(host, table, keys).await? {
        let resolution = host.chosen().map_or_else(
            || resolve_row(&nodes, &states),
            |index| resolve_by_node(index, &states),
        );
        if resolution == RowResolution::Equal {
            round.note_equal(host, key, &states);
        } else if before.get(&key) != Some(&states) {
            let missed = before
                .get(&key)
                .and_then(|before| find_missed(&nodes, before, &states));
            match missed
                .filter(|it| repair && !damaged.contains(&it.author) && host.chosen().is_none())
            {
                Some(missed) => {
                    let resolution = RowResolution::Stays(missed.author, Reason::Changing);
                    round.resolutions.insert(key.clone(), resolution);
                    wrong.push(DivergentRow {
                        key,
                        read_at,
                        states,
                        resolution,
                        behind: Some(missed.behind),
                    });
                }
                None => round.open.push(key),
            }
        } else if host.is_partial()
            && matches!(
                resolution,
                RowResolution::Stays(_, Reason::Majority | Reason::DeletesUnknown)
                    | RowResolution::Goes(Reason::Majority)
            )
        {
            let why = "no version has a known age, so all members have to answer";
            round.problems.insert(key.clone(), why.to_owned());
            round.open.push(key);
        } else if let Some(resolution) = from_healthy_node(resolution, &states, &damaged) {
            round.resolutions.insert(key.clone(), resolution);
            wrong.push(DivergentRow {
                key,
                read_at,
                states,
                resolution,
                behind: None,
            });
        } else {
            round.problems.insert(
                key.clone(),
                "only a node with damaged pages has the winning version".to_owned(),
            );
            round.open.push(key);
        }
    }
    Ok(wrong)
}
