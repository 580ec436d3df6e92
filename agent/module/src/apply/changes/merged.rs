//! Finds the row for a change of a merged table.

use super::write::write;
use crate::apply::conflicts;
use crate::apply::merge::{Change, Merger};
use crate::mesh::rule::Action;
use crate::rows::cache::key_index;
use crate::rows::merge::Rules;
use crate::rows::scan::{Access, find_and_lock};
use crate::rows::table::{Table, Values};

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
