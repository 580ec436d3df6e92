//! Lists the configuration parameters of this process.

use pgrx::pg_sys;

/// All of them, with hidden and custom ones. A pointer is valid until a library is loaded.
pub fn all() -> Vec<*mut pg_sys::config_generic> {
    // SAFETY: the array has `count` entries.
    unsafe {
        #[cfg(feature = "pg15")]
        let (all, count) = (pg_sys::get_guc_variables(), pg_sys::GetNumConfigOptions());
        #[cfg(not(feature = "pg15"))]
        let (all, count) = {
            let mut count = 0;
            (pg_sys::get_guc_variables(&raw mut count), count)
        };
        std::slice::from_raw_parts(all, count as usize).to_vec()
    }
}
