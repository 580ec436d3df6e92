//! Makes the postmaster restart pglogical's supervisor after `pg_terminate_backend()`.
//!
//! This avoids a defect of pglogical: its supervisor exits with code 0 when it is terminated. The postmaster never restarts a background
//! worker that has exited with 0, so the module changes the code to 1.

use crate::mesh::worker;
use crate::pg;
use pgrx::{pg_guard, pg_sys};
use std::cell::Cell;
use std::ffi::c_int;

thread_local! {
    static IS_CONNECTED: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    pg::on_transaction(on_transaction);
}

fn on_transaction(_event: pg_sys::XactEvent::Type) {
    if !IS_CONNECTED.replace(true) && worker::entry_point() == Some(b"pglogical_supervisor_main") {
        #[cfg(feature = "pg15")]
        crate::background::barriers::install();
        pg::before_exit(on_exit)
    }
}

#[pg_guard]
extern "C-unwind" fn on_exit(code: c_int, _argument: pg_sys::Datum) {
    if code == 0 {
        // SAFETY: a callback may exit again, as a fatal error in it would. The remaining callbacks then run.
        unsafe { pg_sys::proc_exit(1) }
    }
}
