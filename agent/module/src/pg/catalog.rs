//! Catalog lookups.

use pgrx::pg_sys::{self, Datum, Oid, SysCacheIdentifier};
use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_int};
use std::ops::Deref;

/// A pinned entry of the system cache.
pub struct CacheEntry {
    cache: c_int,
    tuple: pg_sys::HeapTuple,
}

impl CacheEntry {
    /// # Safety
    ///
    /// The cache must have one key, which is an OID.
    pub unsafe fn find(cache: SysCacheIdentifier::Type, key: Oid) -> Option<CacheEntry> {
        // SAFETY: the caller's promise.
        CacheEntry::new(cache, unsafe {
            pg_sys::SearchSysCache1(cache as c_int, key.into())
        })
    }

    fn new(cache: SysCacheIdentifier::Type, tuple: pg_sys::HeapTuple) -> Option<CacheEntry> {
        let cache = cache as c_int;
        (!tuple.is_null()).then(|| CacheEntry { cache, tuple })
    }

    /// The columns of fixed length, as the catalog's `FormData` structure.
    pub fn form<T>(&self) -> *mut T {
        // SAFETY: the entry is pinned.
        unsafe { pg_sys::GETSTRUCT!(self.tuple).get().cast() }
    }

    /// # Safety
    ///
    /// The catalog must have this column. The result may point into the entry.
    pub unsafe fn datum(&self, column: i16) -> Option<Datum> {
        let mut is_null = false;
        // SAFETY: the caller's promise.
        let value =
            unsafe { pg_sys::SysCacheGetAttr(self.cache, self.tuple, column, &mut is_null) };
        (!is_null).then_some(value)
    }

    /// The transaction that wrote the entry; `None` if it is frozen.
    pub fn xmin(&self) -> Option<u32> {
        // SAFETY: the entry is pinned, and both variants of the union are plain integers.
        let (flags, xmin) = unsafe {
            let header = &*(*self.tuple).t_data;
            (u32::from(header.t_infomask), header.t_choice.t_heap.t_xmin)
        };
        (flags & pg_sys::HEAP_XMIN_FROZEN != pg_sys::HEAP_XMIN_FROZEN).then_some(xmin.into())
    }
}

impl Drop for CacheEntry {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            // SAFETY: the entry is pinned.
            unsafe { pg_sys::ReleaseSysCache(self.tuple) }
        }
    }
}

/// A pinned row of `pg_proc`.
pub struct Procedure(CacheEntry);

impl Procedure {
    pub fn find(oid: Oid) -> Option<Procedure> {
        // SAFETY: the key of this cache is an OID.
        unsafe { CacheEntry::find(SysCacheIdentifier::PROCOID, oid) }.map(Procedure)
    }

    pub fn named(schema: Oid, name: &CStr, arguments: &[Oid]) -> Option<Procedure> {
        let cache = SysCacheIdentifier::PROCNAMEARGSNSP;
        // SAFETY: these are the keys of the cache, which only reads them.
        let tuple = unsafe {
            let types = pg_sys::buildoidvector(arguments.as_ptr(), arguments.len() as c_int);
            pg_sys::SearchSysCache3(
                cache as c_int,
                name.as_ptr().into(),
                types.into(),
                schema.into(),
            )
        };
        CacheEntry::new(cache, tuple).map(Procedure)
    }

    pub fn name(&self) -> &CStr {
        name_text(&self.proname)
    }

    /// Is it written in C? Only a superuser can create such a function.
    pub fn is_compiled(&self) -> bool {
        const INTERNAL_LANGUAGE: u32 = 12;
        const C_LANGUAGE: u32 = 13;
        [INTERNAL_LANGUAGE, C_LANGUAGE].contains(&self.prolang.to_u32())
    }

    pub fn entry(&self) -> &CacheEntry {
        &self.0
    }
}

impl Deref for Procedure {
    type Target = pg_sys::FormData_pg_proc;

    fn deref(&self) -> &Self::Target {
        // SAFETY: the entry is a pinned row of pg_proc.
        unsafe { &*self.0.form() }
    }
}

/// The text of a value of the type `name`.
pub fn name_text(name: &pg_sys::NameData) -> &CStr {
    // SAFETY: the array has so many bytes.
    let bytes = unsafe { std::slice::from_raw_parts(name.data.as_ptr().cast(), name.data.len()) };
    CStr::from_bytes_until_nul(bytes).unwrap_or_default()
}

/// The invalid OID if the schema has no such relation.
pub fn relation_oid(schema: Oid, name: &CStr) -> Oid {
    // SAFETY: a catalog lookup, which only reads the name.
    unsafe { pg_sys::get_relname_relid(name.as_ptr(), schema) }
}

/// `pg_class.relkind`, or 0 if there is no such relation.
pub fn relation_kind(oid: Oid) -> u8 {
    // SAFETY: a catalog lookup.
    unsafe { pg_sys::get_rel_relkind(oid) }.to_ne_bytes()[0]
}

/// Locks the relation with this quoted name until the transaction ends. Raises an error if there is none, unless `flags` has
/// `RVR_MISSING_OK`.
///
/// # Safety
///
/// The name must be a `text`.
pub unsafe fn lock_named(name: Datum, lock: u32, flags: u32) -> Oid {
    // SAFETY: PostgreSQL parses a copy of the name.
    unsafe {
        let name =
            pg_sys::makeRangeVarFromNameList(pg_sys::textToQualifiedNameList(name.cast_mut_ptr()));
        pg_sys::RangeVarGetRelidExtended(name, lock as c_int, flags, None, std::ptr::null_mut())
    }
}

pub fn is_superuser(role: Oid) -> bool {
    // SAFETY: a catalog lookup.
    unsafe { pg_sys::superuser_arg(role) }
}

pub fn runs_as_superuser() -> bool {
    // SAFETY: a catalog lookup.
    unsafe { pg_sys::superuser() }
}

pub fn require_superuser() {
    if !runs_as_superuser() {
        pgrx::error!("this function needs a superuser");
    }
}

pub fn find_role(name: &CStr) -> Option<Oid> {
    // SAFETY: a catalog lookup, which only reads the name.
    let role = unsafe { pg_sys::get_role_oid(name.as_ptr(), true) };
    (role != pg_sys::InvalidOid).then_some(role)
}

/// The names of its schema and of itself. Both are empty if it doesn't exist.
pub fn relation_names(oid: Oid) -> [Vec<u8>; 2] {
    // SAFETY: catalog lookups, whose results are null or strings.
    unsafe {
        [
            pg_sys::get_namespace_name(pg_sys::get_rel_namespace(oid)),
            pg_sys::get_rel_name(oid),
        ]
        .map(|it| super::copy_bytes(it))
    }
}

/// The tables that it is a partition of, the root last.
pub fn partition_ancestors(table: Oid) -> Vec<Oid> {
    unsafe extern "C-unwind" {
        fn get_partition_ancestors(partition: Oid) -> *mut pg_sys::List;
    }
    // SAFETY: a catalog lookup, whose result is a new list of OIDs.
    unsafe {
        let look_up = || pg_sys::ffi::pg_guard_ffi_boundary(|| get_partition_ancestors(table));
        super::list_oids(
            pg_sys::get_rel_relispartition(table)
                .then(look_up)
                .unwrap_or_default(),
        )
        .collect()
    }
}

/// A table with its partitions and other children, at any depth. Takes no lock.
pub fn with_descendants(table: Oid) -> Vec<Oid> {
    unsafe extern "C-unwind" {
        fn find_all_inheritors(
            parent: Oid,
            lock: pg_sys::LOCKMODE,
            parents: *mut *mut pg_sys::List,
        ) -> *mut pg_sys::List;
    }
    // SAFETY: the table exists, and the result is a list of OIDs.
    unsafe {
        super::list_oids(pg_sys::ffi::pg_guard_ffi_boundary(|| {
            find_all_inheritors(table, 0, std::ptr::null_mut())
        }))
        .collect()
    }
}

/// These tables, and those that refer to them directly or through others.
pub fn with_referencing_tables(mut tables: Vec<Oid>) -> Vec<Oid> {
    loop {
        // SAFETY: both are lists of OIDs. The result has none of the arguments.
        let more: Vec<Oid> = unsafe {
            let list = tables.iter().fold(std::ptr::null_mut(), |list, it| {
                pg_sys::lappend_oid(list, *it)
            });
            super::list_oids(pg_sys::heap_truncate_find_FKs(list)).collect()
        };
        if more.is_empty() {
            return tables;
        }
        tables.extend(more);
    }
}

/// The table of an index; any other relation itself.
pub fn table_of(relation: Oid) -> Oid {
    // SAFETY: a catalog lookup.
    Some(unsafe { pg_sys::IndexGetRelation(relation, true) })
        .filter(|it| *it != Oid::INVALID)
        .unwrap_or(relation)
}

/// Does the current role own this relation, or have one of these privileges on it?
pub fn owns_or_has_privilege(relation: Oid, privileges: u32) -> bool {
    // SAFETY: catalog lookups. The key of this cache is an OID, and its rows have this type.
    unsafe {
        CacheEntry::find(SysCacheIdentifier::RELOID, relation).is_some_and(|row| {
            let (role, owner) = (
                pg_sys::GetUserId(),
                (*row.form::<pg_sys::FormData_pg_class>()).relowner,
            );
            pg_sys::has_privs_of_role(role, owner)
                || privileges != 0
                    && pg_sys::pg_class_aclcheck(relation, role, privileges as _)
                        == pg_sys::AclResult::ACLCHECK_OK
        })
    }
}

/// Is it an array, a range, a composite or an enum that isn't built in? Such values contain OIDs, which differ between servers.
pub fn values_contain_oids(type_oid: Oid) -> bool {
    // SAFETY: catalog lookups.
    type_oid.to_u32() >= pg_sys::FirstGenbkiObjectId
        && unsafe {
            pg_sys::get_typtype(type_oid).to_ne_bytes() != *b"b"
                || pg_sys::get_element_type(type_oid) != Oid::INVALID
        }
}

pub fn is_enum(type_oid: Oid) -> bool {
    // SAFETY: a catalog lookup.
    unsafe { pg_sys::type_is_enum(type_oid) }
}

/// Calls a function that takes an OID, and returns a boolean that is never null. Needs a snapshot.
pub fn call_predicate(function: Oid, object: Oid) -> bool {
    // SAFETY: the argument is passed by value.
    unsafe { pg_sys::OidFunctionCall1Coll(function, Oid::INVALID, object.into()) }.value() != 0
}

/// The invalid OID if it has none.
pub fn default_partition(table: Oid) -> Oid {
    unsafe extern "C-unwind" {
        fn get_default_partition_oid(table: Oid) -> Oid;
    }
    // SAFETY: a catalog lookup.
    unsafe { pg_sys::ffi::pg_guard_ffi_boundary(|| get_default_partition_oid(table)) }
}

/// Takes a lock until the end of the transaction, unless that means waiting.
pub fn try_lock_relation(relation: Oid, lock: u32) -> bool {
    // SAFETY: any OID can be locked.
    unsafe { pg_sys::ConditionalLockRelationOid(relation, lock.cast_signed()) }
}

/// 0 if the table has no such column.
pub fn column_number(table: Oid, column: &CStr) -> i16 {
    // SAFETY: a catalog lookup, which only reads the name.
    unsafe { pg_sys::get_attnum(table, column.as_ptr()) }
}

/// Is the user that role, or a member of it? A superuser isn't a member of all roles here.
pub fn is_member(user: Oid, role: Oid) -> bool {
    // SAFETY: catalog lookups.
    unsafe { pg_sys::is_member_of_role_nosuper(user, role) }
}

/// The names of these roles, and of all that they may be members of, directly or not.
pub fn names_with_parent_roles(roles: &[Oid]) -> BTreeSet<CString> {
    let (mut seen, mut open) = (BTreeSet::new(), roles.to_vec());
    open.push(pg_sys::ROLE_PG_DATABASE_OWNER.into());
    let mut names = BTreeSet::new();
    while let Some(role) = open.pop() {
        if !seen.insert(role.to_u32()) {
            continue;
        }
        let cache = SysCacheIdentifier::AUTHMEMMEMROLE.cast_signed();
        // SAFETY: the first key of this cache is the member. The list is read before it is released.
        unsafe {
            names.extend(
                super::optional_str(pg_sys::GetUserNameFromId(role, true)).map(CStr::to_owned),
            );
            let list = pg_sys::SearchSysCacheList(cache, 1, role.into(), 0.into(), 0.into());
            for entry in (*list).members.as_slice((*list).n_members as usize) {
                let membership = pg_sys::GETSTRUCT!(&raw mut (**entry).tuple).get();
                open.push((*membership.cast::<pg_sys::FormData_pg_auth_members>()).roleid);
            }
            pg_sys::ReleaseCatCacheList(list);
        }
    }
    names
}
