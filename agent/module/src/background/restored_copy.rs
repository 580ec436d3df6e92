//! Keeps the tablespaces of a restored copy inside its directory.
//!
//! The WAL of `CREATE TABLESPACE` names the original's directory. A copy on the same machine would replay into the live files.

use crate::pg;
use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting, pg_guard, pg_sys};
use std::ffi::{CString, OsStr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// `XLOG_TBLSPC_CREATE`
const CREATE: u32 = 0;

static ROOT: GucSetting<Option<CString>> = GucSetting::<Option<CString>>::new(None);

pub fn install() {
    GucRegistry::define_string_guc(
        c"pgaa.restored_tablespaces",
        c"The directory in which recovery creates all tablespaces.",
        c"",
        &ROOT,
        GucContext::Postmaster,
        GucFlags::NO_SHOW_ALL,
    );
    if ROOT.get().is_some() {
        // SAFETY: runs once, in the postmaster's only thread.
        unsafe { (*pg::resource_manager(pg_sys::RmgrIds::RM_TBLSPC_ID)).rm_redo = Some(redo_hook) };
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn redo_hook(reader: *mut pg_sys::XLogReaderState) {
    // SAFETY: the reader has decoded a record of a tablespace, which begins with its OID. The new data outlives its replay.
    unsafe {
        let record = (*reader).record;
        if u32::from((*record).header.xl_info) & !pg_sys::XLR_INFO_MASK != CREATE {
            return pg_sys::tblspc_redo(reader);
        }
        let original = (*record).main_data;
        if let Some(mut data) = relocate_tablespace(original.cast::<u32>().read()) {
            (*record).main_data = data.as_mut_ptr().cast();
            pg_sys::tblspc_redo(reader);
            (*record).main_data = original;
        }
    }
}

/// Creates the tablespace's directory, and returns an `xl_tblspc_create_rec` that names it. `None` if the backup
/// includes it.
fn relocate_tablespace(oid: u32) -> Option<Vec<u8>> {
    let root = ROOT.get()?;
    if Path::new(&format!("pg_tblspc/{oid}")).exists() {
        return None;
    }
    let directory = Path::new(OsStr::from_bytes(root.as_bytes())).join(format!("replayed-{oid}"));
    if let Err(error) = std::fs::create_dir_all(&directory) {
        pgrx::error!("{} can't be created: {error}", directory.display());
    }
    Some([&oid.to_ne_bytes(), directory.as_os_str().as_bytes(), b"\0"].concat())
}
