//! One round of the check: what was named is compared behind a fence. `repair` does the rest.

use super::changing::find_missed;
use super::claims::Claim;
use super::departing::hide_stale_rows;
use super::repair::{DivergentRow, repair_all};
use super::rule::{
    Reason, RowResolution, depends_on_deletes, from_healthy_node, resolve_by_node, resolve_row,
};
use super::{LARGE_ORDER_MAX, ORDER_MAX, ReadTime, RowState, Stamp};
use crate::deadline::Patience;
use crate::ids::NodeId;
use crate::verify::{KEYS_MAX, Key, TABLES_AT_ONCE, split_into_batches};
use futures_util::future::{Either, try_join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::iter::Peekable;
use std::time::Duration;

pub use crate::verify::ComparisonFailure;

/// The number of batches that are read concurrently. For each batch a node reads its own deletes from the WAL, and
/// concurrent batches share one reading.
const BATCHES_AT_ONCE: usize = 4;

/// A row's values: the text of each stored column by its name.
pub type RowValues = BTreeMap<String, Option<String>>;

/// A version's values, or the node that has them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// The row's values.
    Values(RowValues),
    /// The values are too large for a batch. The repairing node fetches the version with this token (see
    /// [`super::Version::token`]) from this node.
    At(NodeId, u32),
}

impl Content {
    /// The values, if they are included.
    #[must_use]
    pub fn values(&self) -> Option<&RowValues> {
        match self {
            Content::Values(values) => Some(values),
            Content::At(..) => None,
        }
    }

    /// About how much of a message it takes.
    pub(super) fn bytes(&self) -> usize {
        let values = self.values().into_iter().flatten();
        values
            .map(|(name, value)| name.len() + value.as_ref().map_or(0, String::len))
            .sum()
    }
}

/// A part of a large value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValuePart {
    /// The text; `None`: the value is NULL.
    pub text: Option<String>,
    /// Does something follow?
    pub more: bool,
}

impl ValuePart {
    /// Characters of a large value that travel at once. Each part makes the server read the whole value.
    /// All releases have the same.
    pub const CHARACTERS: usize = 16 * 1024 * 1024;
}

/// The winning version, which all nodes get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RightVersion {
    /// The version's stamp, if it is known.
    pub stamp: Option<Stamp>,
    /// The version's content.
    pub content: Content,
}

impl RightVersion {
    /// See [`Repair::order_max`].
    pub(super) fn order_max(&self) -> Duration {
        match self.content {
            Content::Values(_) => ORDER_MAX,
            Content::At(..) => LARGE_ORDER_MAX,
        }
    }
}

/// An order to repair one row on one node, if that row is unchanged since it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// The row.
    pub key: Key,
    /// The transaction that wrote what was seen there; `None`: there was no row.
    pub seen: Option<u32>,
    /// The winning version; `None` removes the row.
    pub right: Option<RightVersion>,
    /// Why, for people.
    pub rule: String,
    /// The time when the node read the row.
    pub read_at: ReadTime,
    /// Set if the version that was seen has lost a collision. The node then records it in full, as an incident.
    pub collision: Option<Collision>,
    /// It stays valid for longer after earlier repairs have expired.
    pub patience: Patience,
}

/// Two rows that a unique index or an exclusion constraint keeps apart, as seen from the one that loses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collision {
    /// The row that keeps the value.
    pub winner: Key,
    /// When the losing version was committed, microseconds; 0 if nobody knows. It identifies the incident on all nodes.
    pub lost_us: i64,
    /// The winner's version. If it is present, the repair applies to [`super::ANY_VERSION`] of the loser that blocks
    /// it. If that removes the loser, the same transaction writes the winner, so that no application finds the value
    /// free.
    pub replacement: Option<Winner>,
}

/// The version of a collision's winner that a node lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Winner {
    /// As [`Repair::seen`].
    pub seen: Option<u32>,
    /// It has its values.
    pub right: RightVersion,
}

impl Repair {
    /// Does it remove a row that nobody has deleted, until a later repair brings its newest version?
    #[must_use]
    pub fn is_temporary_removal(&self) -> bool {
        self.has_rule(super::STALE_CONFLICTING_ROW)
    }

    /// Would nothing else show that it has changed a counter? A row that loses a collision is an incident already.
    #[must_use]
    pub fn must_check_counters(&self) -> bool {
        !self.is_temporary_removal() && !self.has_rule(super::OLDER_CONFLICTING_ROW)
    }

    /// A long rule arrives from another node truncated.
    fn has_rule(&self, rule: &str) -> bool {
        const COMPARED_BYTES: usize = 48;
        let own = self.rule.bytes().take(COMPARED_BYTES);
        own.eq(rule.bytes().take(COMPARED_BYTES))
    }

    /// The time after that reading at which the order expires.
    #[must_use]
    pub fn order_max(&self) -> Duration {
        let right = self.right.as_ref();
        self.patience
            .limit(right.map_or(ORDER_MAX, RightVersion::order_max))
    }
}

/// The outcome of a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairOutcome {
    /// It is done.
    Done,
    /// The node holds something else by now, or somebody else is at work on it.
    Raced,
    /// It has come too long after its reading.
    Expired,
    /// Another row, with this key, has the same value of a unique column.
    Blocked(Key),
    /// The server refused it.
    Refused(String),
}

/// The nodes whose rows are checked.
pub trait Rows: Sync {
    /// The node that checks.
    fn me(&self) -> NodeId;
    /// All nodes that must agree.
    fn nodes(&self) -> Vec<NodeId>;
    /// Reads the state of these keys on a node, in their order, with the time of the reading.
    fn read_states(
        &self,
        node: NodeId,
        table: &str,
        keys: &[Key],
    ) -> impl Future<Output = Result<(ReadTime, Vec<RowState>), ComparisonFailure>> + Send;
    /// Like [`Rows::read_states`], but a node may omit its latest deletes if it has all these rows, or if those deletes
    /// have raced with nothing. Reading them from its WAL is expensive.
    fn read_versions(
        &self,
        node: NodeId,
        table: &str,
        keys: &[Key],
    ) -> impl Future<Output = Result<(ReadTime, Vec<RowState>), ComparisonFailure>> + Send {
        self.read_states(node, table, keys)
    }
    /// Returns when everything that was committed on any node before the call has arrived on all.
    fn fence(&self) -> impl Future<Output = Result<(), ComparisonFailure>> + Send;
    /// Fetches the values of these versions (see [`super::Version::token`]), if the node still has them. A row of a merged
    /// table is never fetched as [`super::ANY_VERSION`]: changes in transit must count exactly once.
    fn fetch(
        &self,
        node: NodeId,
        table: &str,
        versions: &[(Key, u32)],
    ) -> impl Future<Output = Result<Vec<Option<Content>>, ComparisonFailure>> + Send;
    /// Notes, to survive a crash, that repairs of these rows are being ordered, and for how long the orders are
    /// valid.
    fn ordering(
        &self,
        table: &str,
        keys: &[Key],
        valid: Duration,
    ) -> impl Future<Output = Result<(), ComparisonFailure>> + Send;
    /// For all repairs of this round.
    fn patience(&self) -> Patience {
        Patience::default()
    }
    /// Asks a node for the right to decide the collisions of a table. Returns whether this node has it there.
    fn claim(
        &self,
        _node: NodeId,
        _table: &str,
        _claim: Claim,
    ) -> impl Future<Output = Result<bool, ComparisonFailure>> + Send {
        std::future::ready(Ok(true))
    }
    /// Is a member missing among [`Rows::nodes`]? Then the others are no majority that could decide about a row.
    fn is_partial(&self) -> bool {
        false
    }
    /// Has a node answered so slowly since the last call that a repair could expire while it waits for others?
    fn take_congestion(&self) -> bool {
        false
    }
    /// The places of the nodes that have read damaged pages.
    fn damaged(&self) -> Vec<usize> {
        Vec::new()
    }
    /// Records an incident before rows of this table are restored that may have been deleted.
    fn note_doubtful_restore(
        &self,
        _table: &str,
    ) -> impl Future<Output = Result<(), ComparisonFailure>> + Send {
        std::future::ready(Ok(()))
    }
    /// The place of the node that an operator has declared right.
    fn chosen(&self) -> Option<usize> {
        None
    }
    /// Repairs rows on a node, each for itself; the outcomes in the same order.
    fn repair(
        &self,
        node: NodeId,
        table: &str,
        repairs: &[Repair],
    ) -> impl Future<Output = Result<Vec<RepairOutcome>, ComparisonFailure>> + Send;
}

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

/// Reads the deletes only for equal rows that a delete could still remove. Rows that differ are read again anyway.
async fn read_with_few_deletes<H: Rows>(
    host: &H,
    table: &str,
    keys: &[Key],
) -> Result<BTreeMap<Key, RowReading>, ComparisonFailure> {
    let nodes = host.nodes();
    let mut rows = read_batches(host, table, keys, Deletes::Optional).await?;
    let is_doubtful = |states: &[RowState]| {
        resolve_row(&nodes, states) == RowResolution::Equal && depends_on_deletes(&nodes, states)
    };
    let doubtful = rows.iter().filter(|(_, (_, states))| is_doubtful(states));
    let doubtful: Vec<Key> = doubtful.map(|(key, _)| key.clone()).collect();
    rows.extend(read_rows(host, table, &doubtful).await?);
    Ok(rows)
}

/// Whether a reading has to have each node's latest deletes.
#[derive(Clone, Copy)]
enum Deletes {
    Required,
    Optional,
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

/// The time and the result of each node's reading.
type RowReading = (Vec<ReadTime>, Vec<RowState>);

pub(super) async fn read_rows<H: Rows>(
    host: &H,
    table: &str,
    keys: &[Key],
) -> Result<BTreeMap<Key, RowReading>, ComparisonFailure> {
    read_batches(host, table, keys, Deletes::Required).await
}

async fn read_batches<H: Rows>(
    host: &H,
    table: &str,
    keys: &[Key],
    deletes: Deletes,
) -> Result<BTreeMap<Key, RowReading>, ComparisonFailure> {
    let mut sightings = BTreeMap::new();
    for some in split_into_batches(keys).chunks(BATCHES_AT_ONCE) {
        let reads = some
            .iter()
            .map(|batch| read_batch(host, table, batch, deletes));
        sightings.extend(try_join_all(reads).await?.into_iter().flatten());
    }
    Ok(sightings)
}

async fn read_batch<H: Rows>(
    host: &H,
    table: &str,
    batch: &[Key],
    deletes: Deletes,
) -> Result<Vec<(Key, RowReading)>, ComparisonFailure> {
    let nodes = host.nodes();
    let read = |node: NodeId| match deletes {
        Deletes::Required => Either::Left(host.read_states(node, table, batch)),
        Deletes::Optional => Either::Right(host.read_versions(node, table, batch)),
    };
    let all = try_join_all(nodes.iter().copied().map(read)).await?;
    let moments: Vec<ReadTime> = all.iter().map(|(moment, _)| *moment).collect();
    let one = |(index, key): (usize, &Key)| {
        let seen = all.iter().map(|(_, states)| states.get(index).copied());
        let seen: Option<Vec<RowState>> = seen.collect();
        let mut states = seen.ok_or_else(|| {
            ComparisonFailure("a node answered for fewer rows than requested".to_owned())
        })?;
        hide_stale_rows(&nodes, &mut states);
        Ok((key.clone(), (moments.clone(), states)))
    };
    batch.iter().enumerate().map(one).collect()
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

    /// A repair expires some seconds after its reading, so each batch is read and repaired before the next one.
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
        let keys: Vec<Key> = unlike.keys().cloned().collect();
        for batch in split_into_batches(&keys) {
            let wrong = confirm_differences(host, table, unlike, (batch, repair), round).await?;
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
                true => repair_all(host, table, &wrong, round).await?,
                false => round.open.extend(wrong.into_iter().map(|one| one.key)),
            }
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
