//! The merged tables, and their model: a counter is the sum of its increments, and any other column has its latest write.

use super::model::order::{Commit, Receipt};
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;

/// Above the keys of the other tables, so that a record of one isn't taken for theirs.
const FIRST_KEY: usize = 50_000;
const PROFILES: usize = 3;

/// The values that aren't 0, as "table key column".
pub type Cells = BTreeMap<String, i64>;

enum Edit {
    Add(i64),
    Set(i64),
}

pub struct Merges {
    random: StdRng,
    schema: String,
    edits: Vec<(Receipt, String, Edit)>,
}

impl Merges {
    pub fn new(random: StdRng, schema: String) -> Merges {
        Merges {
            random,
            schema,
            edits: Vec::new(),
        }
    }

    pub fn create(&self) -> String {
        let (schema, last) = (&self.schema, FIRST_KEY + PROFILES - 1);
        format!(
            "create table {schema}.tally (id int primary key, hits numeric not null);
             create table {schema}.profile (id int primary key, hits int not null, a int, b int);
             comment on column {schema}.tally.hits is '@merge(add)'; comment on column {schema}.profile.hits is '@merge(add)';
             comment on table {schema}.profile is '@merge(columns)';
             insert into {schema}.profile select generate_series({FIRST_KEY}, {last}), 0, 0, 0;"
        )
    }

    /// The statements for the transaction with this receipt. Increments are no conflicts, so calm seeds have them too.
    pub fn statements(&mut self, receipt: Receipt, is_calm: bool) -> String {
        let (schema, increment) = (&self.schema, self.random.random_range(-9..100));
        let key = FIRST_KEY + self.random.random_range(0..PROFILES);
        let kind = self.random.random_range(0..if is_calm { 3 } else { 6 });
        match kind {
            0 => String::new(),
            1 => {
                // New keys keep coming, so that inserts meet.
                let key = key + self.edits.len() / 10;
                self.edits
                    .push((receipt, format!("tally {key} hits"), Edit::Add(increment)));
                format!(
                    "insert into {schema}.tally as t values ({key}, {increment}) on conflict (id) do update set hits = t.hits + {increment};"
                )
            }
            _ => {
                self.edits
                    .push((receipt, format!("profile {key} hits"), Edit::Add(increment)));
                let mut sets = format!("hits = hits + {increment}");
                for (column, _) in [("a", 3), ("b", 4)]
                    .iter()
                    .filter(|(_, own)| kind == *own || kind == 5)
                {
                    self.edits.push((
                        receipt,
                        format!("profile {key} {column}"),
                        Edit::Set(receipt as i64),
                    ));
                    sets += &format!(", {column} = {receipt}");
                }
                format!("update {schema}.profile set {sets} where id = {key};")
            }
        }
    }

    /// The query that returns [`Cells`].
    pub fn query(&self) -> String {
        let schema = &self.schema;
        format!(
            "select coalesce(json_object_agg(concat_ws(' ', t.name, t.row -> 'id', c.key), c.value), '{{}}')
               from (select 'tally', to_jsonb(t) from {schema}.tally as t union all select 'profile', to_jsonb(p) from {schema}.profile as p) as t(name, row),
                    jsonb_each(t.row - 'id') as c where c.value <> '0'"
        )
    }

    pub fn expected<'a>(&self, commits: impl Iterator<Item = &'a Commit>) -> Cells {
        let mut commits: Vec<&Commit> = commits.collect();
        commits.sort_by_key(|commit| commit.committed_us);
        let mut cells = Cells::new();
        for commit in commits {
            for (_, cell, edit) in self
                .edits
                .iter()
                .filter(|(receipt, ..)| *receipt == commit.receipt)
            {
                let value = cells.entry(cell.clone()).or_default();
                match edit {
                    Edit::Add(increment) => *value += increment,
                    Edit::Set(new) => *value = *new,
                }
            }
        }
        cells.retain(|_, value| *value != 0);
        cells
    }
}
