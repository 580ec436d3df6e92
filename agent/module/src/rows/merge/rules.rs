//! The merge rules from a table's comments. `pgaa.follow_merges()` keeps that in `pgaa.merge_rule`.

use crate::mesh::own_table::KeyedTable;
use crate::pg::Row;
use crate::rows::Column;
use crate::rows::cache::{MERGE_RULES, get_or_load};
use pgrx::{FromDatum, pg_sys};
use std::rc::Rc;

pub struct Rules {
    /// The numbers of the primary key's columns.
    pub key: Vec<i16>,
    counters: Vec<i16>,
    /// Otherwise an update of one ordinary column writes all of them.
    pub by_column: bool,
}

impl Rules {
    pub fn is_key(&self, column: &Column) -> bool {
        self.key.contains(&column.number)
    }

    pub fn is_counter(&self, column: &Column) -> bool {
        self.counters.contains(&column.number)
    }
}

/// `None` for a table that isn't merged.
pub fn rules_of(table: pg_sys::Oid) -> Option<Rc<Rules>> {
    get_or_load(&MERGE_RULES, table, || {
        let stored = KeyedTable::open(c"merge_rule", pg_sys::AccessShareLock)?;
        read_rules(stored.find(u32::from(table).into())?)
            .filter(|rules| !rules.key.is_empty())
            .map(Rc::new)
    })
}

fn read_rules(row: Row) -> Option<Rules> {
    // SAFETY: both columns are of the type int2[].
    let numbers = |column| unsafe { Vec::<i16>::from_datum(row.datum(column)?, false) };
    Some(Rules {
        key: numbers(2)?,
        counters: numbers(3)?,
        by_column: row.datum(4)?.value() != 0,
    })
}
