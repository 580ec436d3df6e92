//! Old values may break a domain's `NOT VALID` constraint, and an update of another column sends them again. PostgreSQL
//! checks every value that it reads as text, so a worker disables these constraints in its type cache.

use crate::mesh::own_function::find_own_function;
use crate::pg::scratch::Scratch;
use crate::pg::{self, copy_bytes};
use pgrx::pg_sys::{self, Datum, Oid};
use pgrx::{PgMemoryContexts, pg_guard};
use std::cell::Cell;
use std::ffi::c_int;

thread_local! {
    /// Has PostgreSQL discarded the cached constraints?
    static IS_STALE: Cell<bool> = const { Cell::new(true) };
}

pub fn install() {
    use pg_sys::SysCacheIdentifier::{CONSTROID, TYPEOID};
    for cache in [CONSTROID, TYPEOID] {
        // SAFETY: the callback takes no argument, and the library is never unloaded.
        unsafe { pg_sys::CacheRegisterSyscacheCallback(cache as c_int, Some(on_change), 0.into()) }
    }
}

extern "C-unwind" fn on_change(_argument: Datum, _cache: c_int, _hash: u32) {
    IS_STALE.set(true);
}

pub fn skip_unvalidated_checks() {
    while IS_STALE.take() {
        refresh_domains();
    }
}

#[pg_guard]
extern "C-unwind" fn refresh_domains() {
    let Some(function) = find_own_function(c"unvalidated_checks", &[]) else {
        return;
    };
    // SAFETY: the function returns a text[] without nulls.
    unsafe {
        Scratch::new(c"pgaa domains").run(|| {
            let found = pg::with_transaction_snapshot(|| {
                pg_sys::OidFunctionCall0Coll(function, pg_sys::InvalidOid)
            });
            let texts: Vec<_> = pg::text_array_elements(Some(found))
                .into_iter()
                .flatten()
                .collect();
            for [domain, name] in texts.as_chunks().0 {
                if let Ok(domain) = String::from_utf8_lossy(domain).parse::<u32>() {
                    disable_check(domain.into(), name);
                }
            }
        });
    }
}

/// # Safety
///
/// The cache entry is pinned until the current memory context is deleted.
unsafe fn disable_check(domain: Oid, name: &[u8]) {
    // SAFETY: without expression states the reference has the cache's own list of constraints.
    unsafe {
        let cached: *mut pg_sys::DomainConstraintRef =
            pg_sys::palloc0(size_of::<pg_sys::DomainConstraintRef>()).cast();
        pg_sys::InitDomainConstraintRef(domain, cached, pg_sys::CurrentMemoryContext, false);
        for cell in pg::list_cells((*cached).constraints) {
            let constraint = cell.ptr_value.cast::<pg_sys::DomainConstraintState>();
            if !(*constraint).check_expr.is_null() && copy_bytes((*constraint).name) == name {
                let cache = pg_sys::GetMemoryChunkContext(constraint.cast());
                (*constraint).check_expr = PgMemoryContexts::For(cache)
                    .switch_to(|_| pg_sys::makeBoolConst(true, false).cast());
            }
        }
    }
}
