//! Sequences, and the columns that they feed.

use super::{CacheEntry, OpenRelation, Relation, Scan};
use pgrx::pg_sys::{self, Datum, NodeTag, Oid};

/// `SequenceRelationId`
const CATALOG: Oid = Oid::from_u32(2224);

// Not through pgrx's guard, which would raise errors again without their context.
unsafe extern "C-unwind" {
    pub fn nextval_internal(sequence: Oid, checks_privileges: bool) -> i64;
}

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
    cache: i64,
    is_cycle: bool,
}

/// `None` unless it is a sequence.
pub fn definition(sequence: Oid) -> Option<Definition> {
    // SAFETY: the key of this cache is an OID, and its rows begin like this.
    Some(unsafe { *CacheEntry::find(pg_sys::SysCacheIdentifier::SEQRELID, sequence)?.form() })
}

/// The expression for a value of a type that is passed by value.
pub fn constant(type_oid: Oid, value: Datum) -> *mut pg_sys::Expr {
    // SAFETY: a catalog lookup, and a new node.
    unsafe {
        let length = pg_sys::get_typlen(type_oid).into();
        pg_sys::makeConst(type_oid, -1, Oid::INVALID, length, value, false, true).cast()
    }
}

/// A sequence's `last_value`, `log_cnt` and `is_called`.
pub fn read_state(sequence: &Relation) -> [i64; 3] {
    let mut scan = Scan::all(sequence);
    let row = scan.next_row();
    [1, 2, 3].map(|number| {
        row.and_then(|it| it.datum(number))
            .map_or(0, |it| it.value() as i64)
    })
}

/// A sequence's counter, locked so that only one process at a time moves it. Other processes may still draw values.
pub struct Counter {
    sequence: OpenRelation,
    pub limits: Definition,
}

impl Counter {
    pub fn lock(oid: Oid) -> Counter {
        let sequence = OpenRelation::any(oid, pg_sys::RowExclusiveLock).keep_lock();
        let limits = definition(oid).unwrap_or_else(|| pgrx::error!("{oid:?} is no sequence"));
        // SAFETY: PostgreSQL itself locks no row of this catalog as an object.
        unsafe { pg_sys::LockDatabaseObject(CATALOG, oid, 0, pg_sys::ExclusiveLock.cast_signed()) };
        Counter { sequence, limits }
    }

    pub fn name(&self) -> String {
        self.sequence.name().to_string_lossy().into_owned()
    }

    /// The value that `nextval()` would return next. If the sequence is exhausted, the result lies beyond its limits.
    pub fn next(&self) -> i128 {
        let [last, _, is_called] = read_state(&self.sequence);
        let Definition {
            increment,
            min,
            max,
            is_cycle,
            ..
        } = self.limits;
        let next = i128::from(last) + if is_called == 0 { 0 } else { increment.into() };
        match next {
            _ if is_cycle && next > max.into() => min.into(),
            _ if is_cycle && next < min.into() => max.into(),
            _ => next,
        }
    }

    /// A value beyond the limits leaves the sequence exhausted.
    pub fn set_next(&self, next: i128) {
        let within = self.within_limits(next);
        self.set(within, i128::from(within) != next);
    }

    /// Marks all values up to this one as used.
    pub fn advance_beyond(&self, given: i64) {
        if (i128::from(given) - self.next()) * i128::from(self.limits.increment.signum()) >= 0 {
            self.set(self.within_limits(given.into()), true);
        }
    }

    fn within_limits(&self, value: i128) -> i64 {
        value.clamp(self.limits.min.into(), self.limits.max.into()) as i64
    }

    /// Calls `setval()` as a superuser, because the current role may only be allowed to draw values. After an error the
    /// rollback restores the role.
    fn set(&self, value: i64, is_called: bool) {
        let (mut role, mut context) = (Oid::INVALID, 0);
        let arguments = [self.sequence.oid().into(), value.into(), is_called.into()].map(Some);
        // SAFETY: these are the arguments of setval().
        unsafe {
            pg_sys::GetUserIdAndSecContext(&raw mut role, &raw mut context);
            pg_sys::SetUserIdAndSecContext(pg_sys::BOOTSTRAP_SUPERUSERID.into(), context);
            pgrx::direct_function_call_as_datum(pg_sys::setval3_oid, &arguments);
            pg_sys::SetUserIdAndSecContext(role, context);
        }
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let lock = pg_sys::ExclusiveLock.cast_signed();
            // SAFETY: this process has the lock.
            unsafe { pg_sys::UnlockDatabaseObject(CATALOG, self.sequence.oid(), 0, lock) };
        }
    }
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
