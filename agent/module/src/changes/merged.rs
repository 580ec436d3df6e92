//! Finds the row for a change of a merged table.

use super::cache::key_index;
use super::scan::{Access, find_and_lock};
use super::table::{Table, Values};
use super::write::write;
use crate::conflicts;
use crate::merge::{Change, Merger, Rules};
use crate::rule::Action;

/// An empty old row stands for an insert, which a relaying node has merged or the agent repeats.
pub fn receive<'a>(table: &'a Table, rules: &'a Rules, old: &Values<'a>, new: Option<&Values<'a>>) {
    let (change, identity) = match new {
        Some(new) if old.is_empty() => (Change::Insert(new), new),
        Some(new) => (Change::Update { old, new }, old),
        None => (Change::Delete(old), old),
    };
    let key = key_index(table.oid()).and_then(|index| Access::by_index(index, identity));
    let local = key.and_then(|key| find_and_lock(table, || key.clone().find(table, |_| true)));
    match (local, change) {
        (Some(local), _) => Merger::new(table, rules, local).apply(change),
        (None, Change::Insert(new)) => _ = write(table, None, Some(table.form(new, None))),
        (None, Change::Update { new, .. }) => {
            conflicts::note_missing(Action::Update, table.form(new, None))
        }
        (None, Change::Delete(old)) => {
            conflicts::note_missing(Action::Delete, table.form(old, None))
        }
    }
}
