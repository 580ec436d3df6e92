//! Refuses a consumer where its slot or its position would skip changes: see `docs/feeds.md`.
//!
//! PostgreSQL accepts any position as a start, and skips the changes before it.

use crate::mesh::own_function::call_typed;
use crate::mesh::{position_file, worker};
use crate::pg::decoder::Decoder;
use crate::pg::{self, wal, walsender};
use pgrx::pg_sys::panic::ErrorReport;
use pgrx::pg_sys::{self, LogicalDecodingContext, ReplicationSlotPersistency};
use pgrx::{PgLogLevel, PgSqlErrorCode};
use std::path::PathBuf;

/// Call it when the reading or the creation of a user's slot begins. Returns whether [`check_position`] applies.
pub fn check_slot(context: &LogicalDecodingContext) -> bool {
    // SAFETY: this process has acquired the slot. The others read its own state.
    let (slot, exports_snapshot) = unsafe {
        (
            &(*context.slot).data,
            pg_sys::am_walsender && pg_sys::IsTransactionBlock(),
        )
    };
    // Such a slot begins an initial copy, and its transaction must not take a snapshot yet.
    if exports_snapshot {
        return false;
    }
    let name = pg::name_text(&slot.name).to_string_lossy();
    let is_new = slot.persistency == ReplicationSlotPersistency::RS_EPHEMERAL;
    let is_mesh_database = pg::in_transaction(|| {
        let arguments = [
            (&*name).into(),
            is_new.into(),
            walsender::is_stream_delayed().into(),
        ];
        call_typed(c"check_consumer_slot", arguments);
        worker::own_schema() != pg_sys::InvalidOid
    });
    is_mesh_database && !context.fast_forward && !pg::is_recovering()
}

/// Refuses a position beyond the end of the WAL, which must be another server's. The WAL would eventually reach it, so a file in the slot's
/// directory keeps the present end for the consumer's retries. PostgreSQL removes the file with the slot.
pub fn check_position(decoder: Decoder) {
    let name = walsender::logical_slot().unwrap_or_default()[0].to_string_lossy();
    let file = PathBuf::from_iter(["pg_replslot", &name, "pgaa_limit"]);
    let limit = position_file::read(&file).unwrap_or_else(wal::insert_position);
    if !decoder.starts_after(limit) {
        _ = std::fs::remove_file(file);
        return;
    }
    // The consumer is refused either way.
    _ = position_file::write(&file, limit, true);
    ErrorReport::new(
        PgSqlErrorCode::ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("the position requested for replication slot \"{name}\" is from another server"),
        pgrx::function_name!(),
    )
    .set_detail("It lies beyond this slot's WAL, so the consumer would skip changes.")
    .set_hint("Discard the consumer's stored position, and give it a new initial copy.")
    .report(PgLogLevel::ERROR);
}
