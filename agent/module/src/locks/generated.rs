//! Recognises the values that only this node generates. No other node regards such a value as its own, so locking it needs no request.

use super::sequences::numbering::Numbering;
use crate::pg::{self, Relation, sequence};
use pgrx::pg_sys::{self, Datum, Oid};
use std::ffi::CString;

pub fn may_be_random(type_oid: Oid) -> bool {
    [pg_sys::UUIDOID, pg_sys::TEXTOID, pg_sys::VARCHAROID].contains(&type_oid)
}

/// Is this a UUID that this session has recently generated, in binary or as text?
pub fn is_random(image: &[u8]) -> bool {
    let parse = || u128::from_str_radix(&str::from_utf8(image).ok()?.replace('-', ""), 16).ok();
    let uuid = match image.len() {
        32 | 36 => parse(),
        _ => image.try_into().ok().map(u128::from_be_bytes),
    };
    uuid.is_some_and(pg::random_uuids::was_generated)
}

/// The index column whose sequence decides which node owns an entry. In an index without such a column, a random UUID decides.
pub struct SequenceColumn {
    pub position: usize,
    type_oid: Oid,
    sequence: Oid,
}

impl SequenceColumn {
    /// Any column is safe if all nodes choose the same. Hibernate gives its keys no default, and names the sequence after the table.
    pub fn find(table: &Relation, columns: &[(i16, Oid)]) -> Option<SequenceColumn> {
        let has_default = |number: i16| {
            usize::try_from(number - 1)
                .is_ok_and(|it| table.columns().get(it).is_some_and(|it| it.atthasdef))
        };
        if columns
            .iter()
            .any(|(number, type_oid)| *type_oid == pg_sys::UUIDOID && has_default(*number))
        {
            return None;
        }
        let by_name = |table: &Relation, _| {
            let name = CString::new([table.name().to_bytes(), b"_seq"].concat()).ok()?;
            Some(pg::relation_oid(table.schema(), &name))
                .filter(|it| sequence::definition(*it).is_some())
        };
        let ways: [fn(&Relation, i16) -> Option<Oid>; 3] =
            [sequence::of_column, sequence::of_referenced_column, by_name];
        let is_integer =
            |it: &Oid| [pg_sys::INT2OID, pg_sys::INT4OID, pg_sys::INT8OID].contains(it);
        ways.into_iter().find_map(|way| {
            let mut integers = columns
                .iter()
                .enumerate()
                .filter(|(_, (number, type_oid))| *number > 0 && is_integer(type_oid));
            integers.find_map(|(position, (number, type_oid))| {
                Some(SequenceColumn {
                    position,
                    type_oid: *type_oid,
                    sequence: way(table, *number)?,
                })
            })
        })
    }

    /// Does the value lie in a block or the range of this node? The widths are those of `pgaa.is_range()`.
    pub fn is_own(&self, value: Datum) -> bool {
        let value = match self.type_oid {
            pg_sys::INT2OID => (value.value() as i16).into(),
            pg_sys::INT4OID => (value.value() as i32).into(),
            _ => value.value() as i64,
        };
        if let Some(numbering) = Numbering::of(self.sequence) {
            return super::sequences::is_own(&numbering, value);
        }
        sequence::definition(self.sequence).is_some_and(|it| {
            let width = it.max.saturating_sub(it.min).saturating_add(2);
            let is_range = width == 1 << 24
                || width == 1 << 46
                || width == 1 << 8 && it.kind == pg_sys::INT2OID;
            is_range && (it.min..=it.max).contains(&value)
        })
    }
}
