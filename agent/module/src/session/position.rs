//! The functions behind `pgaa.current_position()` and `pgaa.wait_for()`.

use super::index_builds::ignore_snapshots;
use crate::mesh::progress;
use crate::pg::{self, Call};
use pgrx::{PgSqlErrorCode, pg_guard, pg_sys};

/// `SizeOfXLogShortPHD` and `SizeOfXLogLongPHD`
const PAGE_HEADER_BYTES: u64 = size_of::<pg_sys::XLogPageHeaderData>().next_multiple_of(8) as u64;
const SEGMENT_HEADER_BYTES: u64 =
    size_of::<pg_sys::XLogLongPageHeaderData>().next_multiple_of(8) as u64;

/// `pgaa.flush_wal()`: the end of the last WAL record. It is on disk afterwards, so it is sent at once, and no crash
/// gives the position to another record.
#[pg_guard]
pub extern "C-unwind" fn flush_wal(_call: Call) -> pg_sys::Datum {
    // SAFETY: the position is that of a complete record.
    unsafe {
        if pg_sys::RecoveryInProgress() {
            pgrx::error!("a standby has no position in the mesh");
        }
        let end = end_of_previous(
            pg_sys::GetXLogInsertRecPtr(),
            pg_sys::wal_segment_size as u64,
        );
        pg_sys::XLogFlush(end);
        end.into()
    }
}

/// The next record begins behind the header of a new page, where the previous one doesn't end.
fn end_of_previous(next: u64, segment_bytes: u64) -> u64 {
    match (next % segment_bytes, next % u64::from(pg_sys::XLOG_BLCKSZ)) {
        (SEGMENT_HEADER_BYTES, _) => next - SEGMENT_HEADER_BYTES,
        (_, PAGE_HEADER_BYTES) => next - PAGE_HEADER_BYTES,
        _ => next,
    }
}

/// `pgaa.await_origin(origin, target, time_ms)`: returns whether the position is visible.
#[pg_guard]
pub extern "C-unwind" fn await_origin(call: Call) -> pg_sys::Datum {
    let [origin, target, time_ms] = [0, 1, 2].map(|index| call.value(index).value() as u64);
    // SAFETY: reads the state of this process.
    if pg::keeps_snapshot() && unsafe { pg_sys::IsTransactionBlock() } {
        pgrx::ereport!(
            ERROR,
            PgSqlErrorCode::ERRCODE_ACTIVE_SQL_TRANSACTION,
            "this transaction keeps its snapshot, and would not see what it has waited for: call pgaa.wait_for() before BEGIN"
        );
    }
    ignore_snapshots(progress::visible_position(origin as u16) < target);
    let is_visible = progress::await_visible(origin as u16, target, time_ms.cast_signed());
    ignore_snapshots(false);
    is_visible.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_never_lies_behind_an_empty_page_header() {
        let segment = 16 << 20;
        for (next, end) in [
            (segment + 40, segment),
            (8192 + 24, 8192),
            (8192 + 40, 8192 + 40),
        ] {
            assert_eq!(end_of_previous(next, segment), end);
        }
    }
}
