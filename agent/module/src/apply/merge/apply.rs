//! Merges another node's change into the row that it has found.

use super::constraints;
use crate::apply::conflicts::{self, RowConflict};
use crate::apply::order::{self, Knowledge};
use crate::apply::writer::store::{write_row, write_unchecked};
use crate::apply::writer::verdict;
use crate::mesh::rule::{Action, Age, Verdict};
use crate::mesh::{anomalies, worker};
use crate::pg::Row;
use crate::rows::merge::Rules;
use crate::rows::merge::amount::{finite_amount, note_increment, sum_of, value_of_sum};
use crate::rows::merge::state::{State, Version};
use crate::rows::merge::store::Entry;
use crate::rows::send::emit_change;
use crate::rows::unique::ConflictingRow;
use crate::rows::{Column, Table, Values, commits, value_in};
use pgrx::AnyNumeric;
use pgrx::pg_sys::Datum;

/// The row that a merge would have stored, and the one that has its unique value. Nothing was written.
pub type Collision<'a> = (Row<'a>, ConflictingRow<'a>);

/// The old and new values that a relay passes on.
type Relayed<'a> = (Values<'a>, Values<'a>);

/// As its author has sent it.
#[derive(Clone, Copy)]
pub enum Change<'v, 'a> {
    Insert(&'v Values<'a>),
    /// See `rows/merge/send.rs`. An author that hadn't the comment yet has sent no old counter, or all old values.
    Update {
        old: &'v Values<'a>,
        new: &'v Values<'a>,
    },
    Delete(&'v Values<'a>),
}

/// One row, which is locked, during one change.
pub struct Merger<'a> {
    table: &'a Table<'a>,
    rules: &'a Rules,
    local: Row<'a>,
    entry: Entry,
    state: State,
    /// The values that the row gets.
    merged: Values<'a>,
    /// A column that both authors have written, preferably one that the change has lost.
    conflict: Option<(Verdict, Age)>,
    /// The counters that have outgrown their types.
    overflows: Vec<&'a Column>,
}

impl<'a> Merger<'a> {
    pub fn new(table: &'a Table, rules: &'a Rules, local: Row<'a>) -> Merger<'a> {
        let entry = Entry::of(table, rules, local);
        Merger {
            table,
            rules,
            local,
            state: entry.load(local),
            entry,
            merged: Vec::new(),
            conflict: None,
            overflows: Vec::new(),
        }
    }

    /// Merges a change, and writes what a relay passes on into the WAL. `find_conflicting` checks the new row before it
    /// is stored.
    pub fn apply(
        mut self,
        change: Change<'_, 'a>,
        find_conflicting: impl Fn(Row) -> Option<ConflictingRow<'a>>,
    ) -> Result<(), Collision<'a>> {
        let (table, local) = (self.table, self.local);
        let check = |row: Row<'a>| {
            find_conflicting(row).map_or(Ok(()), |conflicting| Err((row, conflicting)))
        };
        self.note_if_concurrent(matches!(change, Change::Insert(_)));
        let is_known = |insert: &Version| author_knowledge(*insert) != Knowledge::Unseen;
        let knows_row = self.state.inserts.iter().any(is_known);
        let (action, sent, (relayed_old, mut relayed_new)) = match change {
            Change::Insert(new) => {
                let is_concurrent = self
                    .state
                    .inserts
                    .iter()
                    .any(|insert| author_knowledge(*insert) != Knowledge::Seen);
                self.set_spelling(new);
                (Action::Insert, new, self.insert(new, is_concurrent))
            }
            // Its row was deleted, and this is another one with the same key.
            Change::Update { new: sent, .. } | Change::Delete(sent) if !knows_row => {
                let action = if matches!(change, Change::Delete(_)) {
                    Action::Delete
                } else {
                    Action::Update
                };
                conflicts::note_missing(action, table.form(sent, None), false);
                return Ok(());
            }
            Change::Update { old, new } if local.differs_in_key(table.form(new, Some(local))) => {
                return check(table.complete(new, Some(local)))
                    .map(|()| self.replace(old, Some(new)));
            }
            Change::Update { old, new } => (Action::Update, new, self.update(old, new)),
            Change::Delete(old) => {
                self.delete(old);
                return Ok(());
            }
        };
        let accepted = self.accepted_generated(sent);
        relayed_new.extend(accepted.iter().filter(|_| action == Action::Update));
        self.merged.extend(accepted);
        let result = table.complete(&self.merged, Some(local));
        check(result)?;
        emit_change(table, false, &relayed_old, Some(&relayed_new));
        self.finish(action, sent, result);
        Ok(())
    }

    /// Notes the row for the feeds. Between two concurrent changes each node has a different version, which matters if
    /// a consumer fails over.
    fn note_if_concurrent(&self, is_insert: bool) {
        let verdict = || verdict::decide_for_current(Action::Update, commits::row_age(self.local));
        if conflicts::has_feeds() && (is_insert || verdict().concurrent == Some(true)) {
            conflicts::note_merged(self.local, is_insert);
        }
    }

    /// Takes in a row with another key, like a concurrent insert, and gives the result `key`. `stored` is that row's version here.
    pub fn absorb(mut self, row: Row<'a>, stored: Option<Row<'a>>, key: &Values<'a>) {
        let (table, rules) = (self.table, self.rules);
        if let Some(stored) = stored {
            let entry = Entry::of(table, rules, stored);
            self.state.inserts.extend(entry.load(stored).inserts);
            entry.remove();
            write_row(table, Some(stored), None);
        }
        let values = table.values(row);
        self.insert(&values, true);
        self.merged.extend(key);
        let result = table.complete(&self.merged, Some(self.local));
        self.finish(Action::Insert, &values, result);
    }

    /// Replaces the row by one that refers to another key. That is nobody's write, so the state stays.
    pub fn move_to(self, moved: Row) {
        self.entry.remove();
        Entry::of(self.table, self.rules, moved).save(&self.state);
        write_unchecked(self.table, self.local, moved);
    }

    /// The author's derived values whose inputs the merge has left as the author had them. The others are computed.
    fn accepted_generated(&self, sent: &Values<'a>) -> Values<'a> {
        let mut accepted = sent.clone();
        accepted.retain(|(column, _)| column.is_generated && !self.rules.is_key(column));
        if accepted.is_empty() {
            return accepted;
        }
        let [merged, authors] =
            [&self.merged, sent].map(|values| self.table.form(values, Some(self.local)));
        let is_authors = |input: &Column| {
            !input.differs(merged, authors)
                && (self.rules.is_key(input)
                    || self.rules.is_counter(input)
                    || author_knowledge(self.state.version_of(input.number)) != Knowledge::Unseen)
        };
        accepted.retain(|(column, _)| self.table.inputs_of(column).all(is_authors));
        accepted
    }

    /// Sets the key columns from an insert. Equal keys can have different bytes, such as 4 and 4.00.
    ///
    /// The later insert decides which bytes are stored. That counts as a conflict only if the bytes differ.
    fn set_spelling(&mut self, new: &Values<'a>) {
        let rules = self.rules;
        for &(column, given) in new.iter().filter(|(column, _)| rules.is_key(column)) {
            let conflict = self.conflict;
            self.set(Action::Insert, column, given);
            if column.is_same(given, self.local.datum(column.number)) {
                self.conflict = conflict;
            }
        }
    }

    /// Concurrent inserts add up, as upserts do on one server.
    fn insert(&mut self, new: &Values<'a>, is_concurrent: bool) -> Relayed<'a> {
        if !is_concurrent {
            self.state.inserts.clear();
        }
        self.state.inserts.push(Version::Own);
        let rules = self.rules;
        for &(column, given) in new
            .iter()
            .filter(|(column, _)| !rules.is_key(column) && !column.is_generated)
        {
            match finite_amount(column, given).filter(|_| is_concurrent && rules.is_counter(column))
            {
                Some(increment) => self.add(column, increment),
                None => _ = self.set(Action::Insert, column, given),
            }
        }
        (Vec::new(), new.clone())
    }

    fn update(&mut self, old: &Values<'a>, new: &Values<'a>) -> Relayed<'a> {
        let rules = self.rules;
        let has_increments = old
            .iter()
            .all(|(column, _)| rules.is_key(column) || rules.is_counter(column));
        let (mut relayed_old, mut relayed_new) = (Vec::new(), Vec::new());
        for &(column, given) in new
            .iter()
            .filter(|(column, _)| !column.is_generated || rules.is_key(column))
        {
            let before = value_in(old, column).filter(|_| has_increments);
            if rules.is_key(column) {
                let spelled = value_in(old, column).filter(|it| !column.is_same(Some(*it), given));
                let replaced = spelled.filter(|_| self.set(Action::Update, column, given));
                relayed_old.push((column, replaced.or(given)));
            } else if let Some((from, to)) =
                finite_amount(column, before).zip(finite_amount(column, given))
            {
                // A numeric keeps the digits that its author gave it.
                let is_plain = column.is_same(before, self.local.datum(column.number));
                self.add(column, to - from);
                if let Some(last) = self.merged.last_mut().filter(|_| is_plain) {
                    last.1 = given;
                }
                relayed_old.push((column, before));
            } else if !self.set(Action::Update, column, given) {
                continue;
            }
            relayed_new.push((column, given));
        }
        (relayed_old, relayed_new)
    }

    /// Applies a delete, but keeps the contribution of a concurrent insert.
    fn delete(mut self, old: &Values<'a>) {
        self.state
            .inserts
            .retain(|insert| author_knowledge(*insert) == Knowledge::Unseen);
        if self.state.inserts.is_empty() {
            return self.replace(old, None);
        }
        for &(column, given) in old
            .iter()
            .filter(|(column, _)| self.rules.is_counter(column))
        {
            self.add(
                column,
                -finite_amount(column, given).unwrap_or_else(|| 0.into()),
            );
        }
        emit_change(self.table, true, old, None);
        conflicts::queue_rows([self.local].into_iter());
        let result = self.table.complete(&self.merged, Some(self.local));
        self.finish(Action::Delete, old, result);
    }

    /// A delete or a change of the key defeats concurrent updates, whatever the times are. Its node discards them as well.
    fn replace(self, old: &Values<'a>, new: Option<&Values<'a>>) {
        let Merger {
            table,
            rules,
            local,
            ..
        } = self;
        let remote = new.map(|new| table.complete(new, Some(local)));
        let action = remote.map_or(Action::Delete, |_| Action::Update);
        let age = commits::row_age(local);
        let verdict = Verdict {
            applies: true,
            ..verdict::decide_for_current(action, age)
        };
        self.note_conflict(action, verdict, age, remote);
        if local.table().is_referenced() {
            anomalies::count_one();
        }
        self.entry.remove();
        remote.inspect(|row| Entry::of(table, rules, *row).save(&State::new(Version::Own, true)));
        emit_change(table, true, old, new);
        write_row(table, Some(local), remote);
    }

    fn add(&mut self, column: &'a Column, increment: AnyNumeric) {
        note_increment(&mut self.state, column, increment.clone());
        if let Some(present) = finite_amount(column, self.local.datum(column.number)) {
            self.put_sum(column, present + increment);
        }
    }

    fn put_sum(&mut self, column: &'a Column, sum: AnyNumeric) {
        let (sum, fits) = value_of_sum(column, sum);
        self.merged.push((column, sum));
        self.overflows.extend((!fits).then_some(column));
    }

    fn note_conflict(&self, action: Action, verdict: Verdict, age: Age, remote: Option<Row>) {
        conflicts::note_conflict(&RowConflict {
            action,
            verdict,
            local: self.local,
            age,
            remote,
            index: None,
            collides: false,
            is_refused: false,
        });
    }

    /// The later write of a column wins. Returns whether this one has.
    fn set(&mut self, action: Action, column: &'a Column, given: Option<Datum>) -> bool {
        let age = age_of(action, self.state.version_of(column.number));
        let verdict = verdict::decide_for_current(action, age);
        if (verdict.is_recorded || verdict.is_queued)
            && self.conflict.is_none_or(|(earlier, _)| earlier.applies)
        {
            self.conflict = Some((verdict, age));
        }
        if !verdict.applies {
            return false;
        }
        self.state.note_write(column.number);
        // Increments that were made before the comment reached the author count on top of its value.
        let unseen = self
            .state
            .added
            .remove(&column.number)
            .filter(|added| author_knowledge(added.first) == Knowledge::Unseen);
        match unseen.zip(finite_amount(column, given)) {
            Some((added, given)) => {
                self.put_sum(column, given + sum_of(&added));
                self.state.added.insert(column.number, added);
            }
            None => self.merged.push((column, given)),
        }
        true
    }

    /// The row is stored even if it breaks a constraint: refusing it would leave each node with another one.
    fn finish(self, action: Action, sent: &Values<'a>, result: Row) {
        let Merger { table, local, .. } = self;
        if let Some((verdict, age)) = self.conflict {
            let remote = Some(table.form(sent, Some(local)));
            self.note_conflict(action, verdict, age, remote);
        }
        self.entry
            .follow(table, self.rules, result)
            .save(&self.state);
        if let Some(stored) = write_unchecked(table, local, result) {
            constraints::report_violations(table, local, stored, &self.overflows);
        }
    }
}

fn age_of(action: Action, version: Version) -> Age {
    match version {
        Version::Own => Age::Exact(worker::remote_commit()),
        Version::At(commit) => Age::Exact(commit),
        // An author who inserts a key doesn't have the row, and all nodes have an ancient one.
        Version::AtOrAncient(commit) if action == Action::Insert => Age::Exact(commit),
        Version::AtOrAncient(commit) => Age::NotAfter(commit.at),
        Version::Settled => Age::NotAfter(i64::MIN),
    }
}

/// Had the author of the change applied this version? A rewrite of the table counts as no write.
fn author_knowledge(version: Version) -> Knowledge {
    match version {
        Version::Own | Version::Settled => Knowledge::Seen,
        Version::At(commit) => match order::author_knowledge(commit) {
            Knowledge::Unseen if commits::changed_schema(commit.at) => Knowledge::Unknown,
            knowledge => knowledge,
        },
        Version::AtOrAncient(commit) => match order::author_knowledge(commit) {
            Knowledge::Seen => Knowledge::Seen,
            Knowledge::Unseen | Knowledge::Unknown => Knowledge::Unknown,
        },
    }
}
