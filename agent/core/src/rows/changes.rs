//! What a transaction has changed, from what `test_decoding` prints of it: the rows that must be compared
//! where it was not applied.

use super::decoded::{BadLine, DecodedChange, DecodedRow, decode, written};
use super::rivals::key_of;
use super::{Key, NamedBy, ROW_CHANGES, RowValues, Suspect, row_change};
use std::collections::{BTreeMap, BTreeSet};

/// Rows of one table that are named one by one. With more the table is compared as a whole.
const ROWS_MAX: usize = 50_000;

/// Our own schema.
const OWN_SCHEMA: &str = "pgaa.";

/// The tables in it whose rows no node may miss. The others are not replicated, or their next row replaces the last.
const SCHEMA_CHANGES: &str = "pgaa.schema_change";
const OF_THE_MESH: [&str; 2] = ["pgaa.role", "pgaa.schema_term"];

/// Messages that count although their transaction is not applied: no comparison would bring their effect.
const MESSAGES: [&str; 3] = [
    "pgaa.large_object_change",
    "pgaa.notification",
    "pgaa.view_refresh",
];

/// The columns of a schema change that give its place among the others.
const ORDERING: [&str; 5] = ["node", "number", "term", "after", "known"];

/// pglogical's own tables: what stands in them holds for one node.
const PGLOGICAL: &str = "pglogical.";

/// What has happened to one table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangedTable {
    /// These rows; `true` for those that are gone at the end.
    Rows(BTreeMap<Key, bool>),
    /// Too many to name them, or rows whose keys are not told; are some of them gone at the end?
    Whole(bool),
}

/// What a transaction has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// By table: schema.table, quoted where needed.
    pub tables: BTreeMap<String, ChangedTable>,
    /// The tables without a key that it has changed. They are compared, but not repaired.
    pub keyless: BTreeSet<String>,
    /// The tables that it has emptied. What it had done to them before is over.
    pub emptied: BTreeSet<String>,
    /// Those of them in which it has done more afterwards than to insert rows.
    pub rewritten: BTreeSet<String>,
    /// Has it changed roles, or ended a schema lease?
    pub of_the_mesh: bool,
    /// Its last schema change under each lease, with the columns that give its place among the others.
    pub schema: Vec<RowValues>,
}

impl Changes {
    /// Takes one line. `keys` are the columns of the key of each table that is replicated here, if it
    /// has one. Returns a row that must be inserted where the transaction is not applied: by
    /// comparing, such a table would get its rows late, or never.
    pub fn take(
        &mut self,
        line: &str,
        keys: &BTreeMap<String, Vec<String>>,
    ) -> Result<Option<DecodedRow>, BadLine> {
        let table = line
            .strip_prefix("table ")
            .and_then(|rest| rest.split_once(": "));
        if table.is_some_and(|(name, _)| name == SCHEMA_CHANGES)
            && let Some(row) = written(line)?.filter(|row| row.inserted)
        {
            self.note_schema_change(row.columns);
            return Ok(None);
        }
        if table.is_some_and(|(name, _)| name == ROW_CHANGES) {
            return Ok(written(line)?.filter(|message| self.take_row_change(message, keys)));
        }
        if table.is_some_and(|(name, _)| MESSAGES.contains(&name)) {
            return Ok(written(line)?.filter(|request| request.inserted));
        }
        if table.is_some_and(|(name, _)| self.is_ours(name)) {
            return Ok(None);
        }
        match decode(line)? {
            Some(DecodedChange::Emptied { tables }) => {
                self.empty(tables, keys);
                return Ok(None);
            }
            Some(change @ DecodedChange::Gone { .. }) => self.remove(&change, keys),
            None => {}
        }
        let Some(row) = written(line)? else {
            return Ok(None);
        };
        let names = keys.get(&row.table);
        if names.is_some_and(Vec::is_empty) {
            self.keyless.insert(row.table.clone());
            return Ok(Some(row).filter(|row| row.inserted));
        }
        let key = names.and_then(|names| key_of(&row.columns, names));
        self.note(&row.table, key, false);
        if !self.emptied.contains(&row.table) {
            return Ok(None);
        }
        if !row.inserted {
            self.rewritten.insert(row.table.clone());
        }
        Ok(Some(row).filter(|row| row.inserted))
    }

    /// Returns whether the change must be repeated, because no key lets the row check stand in for it.
    fn take_row_change(
        &mut self,
        message: &DecodedRow,
        keys: &BTreeMap<String, Vec<String>>,
    ) -> bool {
        let Some((ref old @ DecodedChange::Gone { ref table, .. }, new)) = row_change(message)
        else {
            return false;
        };
        let Some(names) = keys.get(table).filter(|names| !names.is_empty()) else {
            self.keyless.insert(table.clone());
            return true;
        };
        // The table's own line follows with the new row.
        if new.is_none_or(|new| key_of(&new.columns, names) != old.key(names)) {
            self.remove(old, keys);
        }
        false
    }

    /// Is it a table of the mesh or of pglogical? Their rows are not compared.
    fn is_ours(&mut self, table: &str) -> bool {
        self.of_the_mesh |= table == SCHEMA_CHANGES || OF_THE_MESH.contains(&table);
        table.starts_with(OWN_SCHEMA) || table.starts_with(PGLOGICAL)
    }

    fn note_schema_change(&mut self, mut columns: RowValues) {
        columns.retain(|name, _| ORDERING.contains(&name.as_str()));
        self.schema
            .pop_if(|last| last.get("term") == columns.get("term"));
        self.schema.push(columns);
    }

    /// Has it changed nothing but rows of users?
    #[must_use]
    pub fn only_rows(&self) -> bool {
        !self.of_the_mesh && self.schema.is_empty()
    }

    fn remove(&mut self, change: &DecodedChange, keys: &BTreeMap<String, Vec<String>>) {
        let DecodedChange::Gone { table, .. } = change else {
            return;
        };
        let names = keys.get(table);
        if names.is_some_and(Vec::is_empty) {
            self.keyless.insert(table.clone());
            return;
        }
        if self.emptied.contains(table) {
            self.rewritten.insert(table.clone());
        }
        self.note(table, names.and_then(|names| change.key(names)), true);
    }

    fn empty(&mut self, tables: Vec<String>, keys: &BTreeMap<String, Vec<String>>) {
        for table in tables {
            if self.is_ours(&table) {
                continue;
            }
            if keys.get(&table).is_some_and(Vec::is_empty) {
                self.keyless.insert(table);
                continue;
            }
            if self.tables.remove(&table).is_some() && self.emptied.contains(&table) {
                self.rewritten.insert(table.clone());
            }
            self.emptied.insert(table);
        }
    }

    fn note(&mut self, table: &str, key: Option<Key>, gone: bool) {
        let known = self.tables.entry(table.to_owned());
        let changed = known.or_insert_with(|| ChangedTable::Rows(BTreeMap::new()));
        match (changed, key) {
            (ChangedTable::Rows(rows), Some(key)) if rows.len() < ROWS_MAX => {
                rows.insert(key, gone);
            }
            (ChangedTable::Whole(some), _) => *some |= gone,
            (changed @ ChangedTable::Rows(_), _) => {
                let before =
                    matches!(changed, ChangedTable::Rows(rows) if rows.values().any(|gone| *gone));
                *changed = ChangedTable::Whole(gone || before);
            }
        }
    }

    /// What is to be compared, of a transaction that was committed at this time, microseconds.
    #[must_use]
    pub fn suspects(&self, at_us: i64) -> Vec<Suspect> {
        let skipped = |suspect: Suspect, gone: bool| Suspect {
            skipped_us: Some(at_us),
            deleted_us: gone.then_some(at_us),
            ..suspect
        };
        let whole = |table: &String| skipped(Suspect::whole(table, NamedBy::Skipped), false);
        let mut suspects: Vec<_> = self.keyless.iter().map(whole).collect();
        for (table, changed) in &self.tables {
            match changed {
                ChangedTable::Rows(rows) => {
                    suspects.extend(rows.iter().map(|(key, gone)| {
                        skipped(Suspect::row(table, key, NamedBy::Skipped), *gone)
                    }))
                }
                ChangedTable::Whole(gone) => {
                    suspects.push(skipped(Suspect::whole(table, NamedBy::Skipped), *gone));
                }
            }
        }
        suspects
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &[&str]) -> Changes {
        let names = |table: &str| (table.to_owned(), vec!["id".to_owned()]);
        let keys = BTreeMap::from([names("public.a"), names("public.b")]);
        let mut changes = Changes::default();
        for line in lines {
            changes.take(line, &keys).unwrap();
        }
        changes
    }

    fn rows(changes: &Changes, table: &str) -> Vec<(String, bool)> {
        match &changes.tables[table] {
            ChangedTable::Rows(rows) => rows
                .iter()
                .map(|(key, gone)| (key.join(","), *gone))
                .collect(),
            ChangedTable::Whole(_) => panic!("{changes:?}"),
        }
    }

    #[test]
    fn every_row_is_named_once_with_what_it_has_come_to() {
        let changes = read(&[
            "BEGIN 7",
            "table public.a: INSERT: id[integer]:1 v[text]:'x'",
            "table public.a: UPDATE: old-key: id[integer]:2 new-tuple: id[integer]:3 v[text]:'x'",
            "table public.a: DELETE: id[integer]:4",
            "table public.a: INSERT: id[integer]:4 v[text]:'again'",
            "table public.a: DELETE: id[integer]:1",
            "table pgaa.heartbeat: UPDATE: node[uuid]:'x'",
            "COMMIT 7",
        ]);
        let expected = [("1", true), ("2", true), ("3", false), ("4", false)];
        let expected = expected.map(|(key, gone)| (key.to_owned(), gone));
        assert_eq!(rows(&changes, "public.a"), expected);
        assert!(!changes.of_the_mesh);
        let named = changes.suspects(9);
        assert_eq!(
            (named[0].deleted_us, named[0].skipped_us),
            (Some(9), Some(9))
        );
        assert_eq!((named[2].deleted_us, named[2].skipped_us), (None, Some(9)));
    }

    #[test]
    fn what_was_emptied_leaves_only_what_came_afterwards() {
        let changes = read(&[
            "table public.b: INSERT: id[integer]:1",
            "table public.a, public.b: TRUNCATE: (no-flags)",
            "table pglogical.queue: INSERT: queued_at[timestamp with time zone]:'x'",
            "table public.b: INSERT: id[integer]:2",
        ]);
        assert_eq!(rows(&changes, "public.b"), [("2".to_owned(), false)]);
        assert_eq!(changes.emptied.len(), 2);
        assert_eq!(changes.tables.len(), 1);
    }

    #[test]
    fn rows_are_inserted_where_a_comparison_would_bring_them_late_or_never() {
        let names = |table: &str, key: &[&str]| {
            let key = key.iter().map(|name| (*name).to_owned()).collect();
            (table.to_owned(), key)
        };
        let keys = BTreeMap::from([names("public.a", &["id"]), names("public.log", &[])]);
        let mut changes = Changes::default();
        let mut take = |line| changes.take(line, &keys).unwrap().map(|row| row.table);
        assert_eq!(take("table public.a: INSERT: id[integer]:1"), None);
        assert_eq!(
            take("table public.a, public.log: TRUNCATE: (no-flags)"),
            None
        );
        let inserted = Some("public.a".to_owned());
        assert_eq!(take("table public.a: INSERT: id[integer]:1"), inserted);
        let logged = Some("public.log".to_owned());
        assert_eq!(take("table public.log: INSERT: v[integer]:1"), logged);
        assert_eq!(take("table public.log: DELETE: (no-tuple-data)"), None);
        assert_eq!(
            take("table public.a: UPDATE: id[integer]:1 v[integer]:2"),
            None
        );
        assert_eq!(changes.rewritten, BTreeSet::from(["public.a".to_owned()]));
        assert_eq!(changes.emptied, BTreeSet::from(["public.a".to_owned()]));
        assert_eq!(changes.tables.len(), 1);
    }

    #[test]
    fn a_table_that_is_not_compared_here_is_named_as_a_whole() {
        let changes = read(&[
            "table public.other: INSERT: id[integer]:1",
            "table public.other: DELETE: (no-tuple-data)",
        ]);
        assert_eq!(changes.tables["public.other"], ChangedTable::Whole(false));
    }

    #[test]
    fn a_schema_change_is_seen_whatever_is_done_to_its_table() {
        let keyless = BTreeMap::from([("pgaa.schema_change".to_owned(), Vec::new())]);
        for line in [
            "table pgaa.schema_change: INSERT: id[integer]:1",
            "table pgaa.schema_change: UPDATE: id[integer]:1",
            "table pgaa.schema_change: DELETE: (no-tuple-data)",
            "table public.a, pgaa.schema_change: TRUNCATE: (no-flags)",
        ] {
            for keys in [&BTreeMap::new(), &keyless] {
                let mut changes = Changes::default();
                assert_eq!(changes.take(line, keys), Ok(None));
                assert!(!changes.only_rows() && changes.tables.is_empty(), "{line}");
            }
        }
        assert!(!read(&["table pgaa.heartbeat: INSERT: node[uuid]:'x'"]).of_the_mesh);
        // The agent sends late rows again in such a transaction, and the next schema change may stop it.
        assert!(read(&["table pgaa.schema_late_row: DELETE: relation[oid]:1"]).only_rows());
        assert!(!read(&["table pgaa_of_users.a: INSERT: id[integer]:1"]).of_the_mesh);
    }
}
