//! Open tables and indexes.

use super::copy_bytes;
use pgrx::pg_sys::{self, LOCKMODE, Oid};
use std::cell::UnsafeCell;
use std::ffi::CStr;
use std::ops::Deref;
use std::slice;

/// An entry of the relation cache. A reference to it stands for a relation that is open and locked.
#[repr(transparent)]
pub struct Relation(UnsafeCell<pg_sys::RelationData>);

impl Relation {
    /// # Safety
    ///
    /// The relation must stay open while the result is used.
    pub unsafe fn from_ptr<'a>(relation: pg_sys::Relation) -> &'a Relation {
        // SAFETY: both types have the same layout.
        unsafe { &*relation.cast() }
    }

    pub fn as_ptr(&self) -> pg_sys::Relation {
        self.0.get()
    }

    pub fn oid(&self) -> Oid {
        // SAFETY: the relation is open.
        unsafe { (*self.as_ptr()).rd_id }
    }

    /// The row of `pg_class`. A catalog lookup may update it in place.
    pub fn class(&self) -> &pg_sys::FormData_pg_class {
        // SAFETY: the relation is open.
        unsafe { &*(*self.as_ptr()).rd_rel }
    }

    pub fn name(&self) -> &CStr {
        super::name_text(&self.class().relname)
    }

    pub fn schema(&self) -> Oid {
        self.class().relnamespace
    }

    pub fn schema_name(&self) -> Vec<u8> {
        // SAFETY: a catalog lookup, whose result is null or a string.
        unsafe { copy_bytes(pg_sys::get_namespace_name(self.schema())) }
    }

    /// The qualified name, quoted where necessary.
    pub fn quoted_name(&self) -> Vec<u8> {
        // SAFETY: a catalog lookup, whose result is null or a string.
        unsafe {
            let schema = pg_sys::get_namespace_name(self.schema());
            copy_bytes(pg_sys::quote_qualified_identifier(
                schema,
                self.name().as_ptr(),
            ))
        }
    }

    pub fn is_ordinary_table(&self) -> bool {
        self.class().relkind.to_ne_bytes() == [pg_sys::RELKIND_RELATION]
    }

    /// Has the current transaction created it?
    pub fn is_new(&self) -> bool {
        // SAFETY: the relation is open.
        unsafe { (*self.as_ptr()).rd_createSubid != 0 }
    }

    pub fn is_temporary(&self) -> bool {
        self.class().relpersistence.to_ne_bytes() == [pg_sys::RELPERSISTENCE_TEMP]
    }

    /// Only such a table of users can be read as of an earlier time.
    pub fn is_user_catalog(&self) -> bool {
        // SAFETY: the options of a table are null or have this type.
        let options = || unsafe {
            (*self.as_ptr())
                .rd_options
                .cast::<pg_sys::StdRdOptions>()
                .as_ref()
        };
        self.is_ordinary_table() && options().is_some_and(|options| options.user_catalog_table)
    }

    pub fn is_heap(&self) -> bool {
        // SAFETY: the relation is open.
        unsafe { (*self.as_ptr()).rd_tableam == pg_sys::GetHeapamTableAmRoutine() }
    }

    pub fn descriptor(&self) -> pg_sys::TupleDesc {
        // SAFETY: the relation is open.
        unsafe { (*self.as_ptr()).rd_att }
    }

    /// Dropped columns are included.
    pub fn columns(&self) -> &[pg_sys::FormData_pg_attribute] {
        let (descriptor, count) = (self.descriptor(), self.column_count());
        if count == 0 {
            return &[];
        }
        // SAFETY: the open relation keeps its descriptor, which has the columns in one array.
        unsafe { std::slice::from_raw_parts(pg_sys::TupleDescAttr!(descriptor, 0).get(), count) }
    }

    /// Dropped columns are included.
    pub fn column_count(&self) -> usize {
        // SAFETY: the open relation keeps its descriptor.
        unsafe { (*self.descriptor()).natts as usize }
    }

    /// The `CHECK` constraints.
    pub fn checks(&self) -> &[pg_sys::ConstrCheck] {
        // SAFETY: the open relation keeps its descriptor, whose array has this length.
        unsafe {
            let all = (*self.descriptor())
                .constr
                .as_ref()
                .filter(|it| it.num_check > 0);
            all.map_or(&[], |it| {
                slice::from_raw_parts(it.check, it.num_check.into())
            })
        }
    }

    /// Don't keep them across a catalog lookup, which may reload them.
    pub fn triggers(&self) -> &[pg_sys::Trigger] {
        // SAFETY: the relation is open, and PostgreSQL makes a descriptor only for one trigger or more.
        unsafe {
            let all = (*self.as_ptr()).trigdesc.as_ref();
            all.map_or(&[], |it| {
                slice::from_raw_parts(it.triggers, it.numtriggers as usize)
            })
        }
    }

    /// Does a foreign key refer to it?
    pub fn is_referenced(&self) -> bool {
        self.foreign_key_triggers(pg_sys::RI_TRIGGER_PK)
            .next()
            .is_some()
    }

    /// The tables that its foreign keys refer to, some of them more than once.
    pub fn referenced_tables(&self) -> impl Iterator<Item = Oid> {
        self.foreign_key_triggers(pg_sys::RI_TRIGGER_FK)
            .map(|it| it.tgconstrrelid)
    }

    fn foreign_key_triggers(&self, side: u32) -> impl Iterator<Item = &pg_sys::Trigger> {
        // SAFETY: only compares the OID.
        let side_of = |function| unsafe { pg_sys::RI_FKey_trigger_type(function) };
        self.triggers()
            .iter()
            .filter(move |it| side_of(it.tgfoid) == side as i32)
    }

    pub fn indexes(&self) -> impl Iterator<Item = Oid> {
        // SAFETY: the relation is open, and the result is a new list of OIDs.
        unsafe { super::list_oids(pg_sys::RelationGetIndexList(self.as_ptr())) }
    }

    /// The index of its replica identity, or the invalid OID.
    pub fn identity_index(&self) -> Oid {
        // SAFETY: the relation is open.
        unsafe { pg_sys::RelationGetReplicaIndex(self.as_ptr()) }
    }

    /// Has it a primary key, or another index as its replica identity?
    pub fn has_identity_key(&self) -> bool {
        // SAFETY: the relation is open, and the first call fills this field.
        self.identity_index() != Oid::INVALID
            || unsafe { (*self.as_ptr()).rd_pkindex } != Oid::INVALID
    }

    pub fn blocks(&self) -> u32 {
        let fork = pg_sys::ForkNumber::MAIN_FORKNUM;
        // SAFETY: the relation is open.
        unsafe { pg_sys::RelationGetNumberOfBlocksInFork(self.as_ptr(), fork) }
    }

    /// The row of `pg_index`. Raises an error unless it is an index.
    pub fn index(&self) -> &pg_sys::FormData_pg_index {
        // SAFETY: the relation is open.
        let form = unsafe { (*self.as_ptr()).rd_index.as_ref() };
        form.unwrap_or_else(|| pgrx::error!("relation {} is not an index", self.oid().to_u32()))
    }

    /// Is it an index with a `WHERE` clause?
    pub fn is_partial(&self) -> bool {
        let predicate = pg_sys::Anum_pg_index_indpred as i32;
        // SAFETY: the relation is open. The row is null unless it is an index.
        unsafe {
            let row = (*self.as_ptr()).rd_indextuple;
            !row.is_null() && !pg_sys::heap_attisnull(row, predicate, std::ptr::null_mut())
        }
    }

    /// The numbers in its table of an index's key columns; 0 for an expression.
    pub fn key_columns(&self) -> &[i16] {
        let count = self.index().indnkeyatts as usize;
        // SAFETY: the vector has an entry for each column.
        unsafe { (*(*self.as_ptr()).rd_index).indkey.values.as_slice(count) }
    }
}

/// A relation that is closed when this value is dropped.
pub struct OpenRelation {
    relation: pg_sys::Relation,
    /// The lock that is released then.
    released: u32,
}

impl OpenRelation {
    pub fn table(oid: Oid, lock: u32) -> OpenRelation {
        // SAFETY: PostgreSQL raises an error unless it is a table.
        OpenRelation::new(unsafe { pg_sys::table_open(oid, lock as LOCKMODE) }, lock)
    }

    pub fn index(oid: Oid, lock: u32) -> OpenRelation {
        // SAFETY: PostgreSQL raises an error unless it is an index.
        OpenRelation::new(unsafe { pg_sys::index_open(oid, lock as LOCKMODE) }, lock)
    }

    /// A relation of any kind.
    pub fn any(oid: Oid, lock: u32) -> OpenRelation {
        // SAFETY: PostgreSQL raises an error unless it exists.
        OpenRelation::new(
            unsafe { pg_sys::relation_open(oid, lock as LOCKMODE) },
            lock,
        )
    }

    pub fn if_exists(oid: Oid, lock: u32) -> Option<OpenRelation> {
        // SAFETY: the result is null or open.
        let relation = unsafe { pg_sys::try_relation_open(oid, lock as LOCKMODE) };
        (!relation.is_null()).then(|| OpenRelation::new(relation, lock))
    }

    /// Opens a relation for reading, unless that would wait for a lock.
    pub fn if_unlocked(oid: Oid) -> Option<OpenRelation> {
        let is_locked = super::try_lock_relation(oid, pg_sys::AccessShareLock);
        let mut relation = is_locked.then(|| OpenRelation::if_exists(oid, pg_sys::NoLock))??;
        relation.released = pg_sys::AccessShareLock;
        Some(relation)
    }

    /// Pins the cache entry without taking a lock, which the caller has.
    pub fn cached(oid: Oid) -> Option<OpenRelation> {
        // SAFETY: the result is null or pinned.
        let relation = unsafe { pg_sys::RelationIdGetRelation(oid) };
        (!relation.is_null()).then(|| OpenRelation::new(relation, pg_sys::NoLock))
    }

    fn new(relation: pg_sys::Relation, released: u32) -> OpenRelation {
        OpenRelation { relation, released }
    }

    /// Keeps the lock until the transaction ends.
    pub fn keep_lock(mut self) -> OpenRelation {
        self.released = pg_sys::NoLock;
        self
    }
}

impl Deref for OpenRelation {
    type Target = Relation;

    fn deref(&self) -> &Relation {
        // SAFETY: it is open until the drop.
        unsafe { Relation::from_ptr(self.relation) }
    }
}

impl Drop for OpenRelation {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            // SAFETY: it is open. table_close() and index_close() do the same.
            unsafe { pg_sys::relation_close(self.relation, self.released as LOCKMODE) }
        }
    }
}
