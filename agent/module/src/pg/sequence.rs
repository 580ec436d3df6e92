//! Sequences, and the columns that they feed.

use super::{CacheEntry, OpenRelation, Relation};
use pgrx::pg_sys::{self, NodeTag, Oid};

/// The beginning of `FormData_pg_sequence`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct Definition {
    relation: Oid,
    pub kind: Oid,
    start: i64,
    pub increment: i64,
    pub max: i64,
    pub min: i64,
}

/// `None` unless it is a sequence.
pub fn definition(sequence: Oid) -> Option<Definition> {
    // SAFETY: the key of this cache is an OID, and its rows begin like this.
    Some(unsafe { *CacheEntry::find(pg_sys::SysCacheIdentifier::SEQRELID, sequence)?.form() })
}

/// The sequence whose next value is a column's default. Before PostgreSQL 17 a partition lacks the identity of its root.
pub fn of_column(table: &Relation, column: i16) -> Option<Oid> {
    of_default(table, column).or_else(|| {
        let root = OpenRelation::if_exists(
            super::partition_ancestors(table.oid()).pop()?,
            pg_sys::AccessShareLock,
        )?;
        // SAFETY: catalog lookups. A partition has the columns of its root.
        of_default(&root, unsafe {
            pg_sys::get_attnum(root.oid(), pg_sys::get_attname(table.oid(), column, false))
        })
    })
}

/// The sequence of the column that this one refers to.
pub fn of_referenced_column(table: &Relation, column: i16) -> Option<Oid> {
    // SAFETY: the list has foreign keys, which are copied before the next catalog lookup.
    let keys: Vec<pg_sys::ForeignKeyCacheInfo> = unsafe {
        super::list_cells(pg_sys::RelationGetFKeyList(table.as_ptr()))
            .iter()
            .map(|it| *it.ptr_value.cast())
            .collect()
    };
    keys.iter().find_map(|key| {
        let position = key.conkey[..key.nkeys as usize]
            .iter()
            .position(|it| *it == column)?;
        let referenced = OpenRelation::if_exists(key.confrelid, pg_sys::AccessShareLock)?;
        of_column(&referenced, key.confkey[position])
    })
}

fn of_default(table: &Relation, column: i16) -> Option<Oid> {
    // SAFETY: the table has this column, and each node is read as its tag says.
    unsafe {
        let default = pg_sys::strip_implicit_coercions(pg_sys::build_column_default(
            table.as_ptr(),
            column.into(),
        ));
        match default.as_ref()?.type_ {
            NodeTag::T_NextValueExpr => Some((*default.cast::<pg_sys::NextValueExpr>()).seqid),
            NodeTag::T_FuncExpr => {
                let call = &*default.cast::<pg_sys::FuncExpr>();
                let argument = &*super::list_cells(call.args)
                    .first()?
                    .ptr_value
                    .cast::<pg_sys::Const>();
                let is_fixed = call.funcid.to_u32() == pg_sys::F_NEXTVAL
                    && argument.xpr.type_ == NodeTag::T_Const;
                is_fixed.then(|| (argument.constvalue.value() as u32).into())
            }
            _ => None,
        }
    }
}
