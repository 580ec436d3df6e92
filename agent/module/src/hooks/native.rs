//! Runs the module's code in place of functions of the schema `pgaa`.
//!
//! In the catalog these functions are PL/pgSQL, whose body says what happens without the module. So no database or
//! dump refers to this library. A function whose signature changes needs another name.

use crate::apply::writer;
use crate::mesh::worker;
use crate::pg::{self, Call, Procedure};
use crate::rows::internal_trigger;
use crate::session::builtins::Function;
use crate::session::{feeds, statement};
use pgrx::{pg_guard, pg_sys};

fn function_by_name(name: &[u8]) -> Option<Function> {
    Some(match name {
        b"apply_row_change" => writer::calls::apply_row_change,
        b"send_row_change" => crate::rows::send::send_row_change,
        b"replace_trigger" => internal_trigger::replace_trigger,
        b"keep_newer_v1" if worker::applies_for_mesh() => writer::verdict::keep_newer,
        b"applied_by_author" if worker::applies_for_mesh() => {
            crate::apply::order::applied_by_author
        }
        b"lock_home" => crate::session::home::calls::lock_home,
        b"start_undo_log" => crate::session::home::calls::start_undo_log,
        b"admit_replay" => crate::session::home::calls::admit_replay,
        b"schema_version" => crate::mesh::schema_version::schema_version,
        b"route_in_stream" if worker::applies_for_mesh() => {
            crate::apply::arrival::route::route_in_stream
        }
        b"hold_truncate" if worker::applies_for_mesh() => {
            crate::apply::arrival::route::hold_truncate
        }
        b"applied_commit_us" if worker::applies_for_mesh() => {
            crate::apply::order::applied_commit_us
        }
        b"send_view_rows" => crate::rows::views::send_view_rows,
        b"lock_view" => crate::rows::views::lock_view,
        b"delete_view_rows" => crate::rows::views::delete_view_rows,
        b"insert_view_rows" => crate::rows::views::insert_view_rows,
        b"move_row" => writer::calls::move_row,
        b"lock_row" => writer::calls::lock_row,
        b"has_row" => writer::calls::has_row,
        b"write_late_row" => writer::calls::write_late_row,
        b"unblock_index_builds" => crate::session::index_builds::unblock_index_builds,
        b"control_flow" => crate::session::flow::control_flow,
        b"catalog_changes" => crate::mesh::catalog_changes::catalog_changes,
        b"receivers" => crate::mesh::streams::catalog::list_receivers,
        b"reconnect_receiver" => crate::mesh::streams::catalog::reconnect_receiver,
        b"serve_locks" => crate::locks::pipe::serve_locks,
        b"lock_state" => crate::locks::report::lock_state,
        b"advance_counter" => crate::locks::sequences::advance_counter,
        b"sequence_state" => crate::locks::sequences::sequence_state,
        b"slot_label" => feeds::functions::slot_label,
        b"label_slot" => feeds::functions::label_slot,
        b"scan_commits" => feeds::functions::scan_commits,
        b"last_commit_end" => feeds::functions::last_commit_end,
        b"hash_key" => crate::apply::resend::hash_key,
        b"withholding_message" => crate::apply::resend::withholding_message,
        b"resend_row" => crate::apply::resend::resend_row,
        b"has_gap" => crate::apply::continuity::has_gap,
        b"flush_wal" => crate::session::position::flush_wal,
        b"await_origin" => crate::session::position::await_origin,
        b"apply_errors" => crate::apply::failure::apply_errors,
        b"check_deferred" => crate::apply::deferred::check_deferred,
        b"defer_checks" => crate::apply::deferred::trigger::defer_checks,
        b"replace_defer_trigger" => crate::apply::deferred::trigger::replace_defer_trigger,
        b"freeze_copy" => crate::session::row_time::freeze_copy,
        b"run_as" => crate::session::run_as::run_as,
        b"describe_home" | b"describe_site_home" => crate::session::home::calls::describe_home,
        b"enter_home_phase" | b"enter_site_phase" => crate::session::home::calls::enter_home_phase,
        b"renew_home" | b"renew_site_home" => crate::session::home::calls::renew_home,
        b"invalidate_relation" => invalidate_relation,
        b"suspend_roles" => crate::session::suspended_roles::suspend_roles,
        b"allow_jobs" => crate::session::home::calls::allow_jobs,
        b"emit_message" => crate::mesh::own_table::emit_message,
        b"is_unseen" if worker::applies_for_mesh() => crate::apply::order::is_unseen,
        b"adopt_settings" => statement::calls::adopt_settings,
        b"close_statement" => statement::calls::close_statement,
        b"lock_changed_tables" => statement::calls::lock_changed_tables,
        b"has_queried" => statement::queried::has_queried,
        b"describe" => statement::calls::describe_statement,
        b"statement_depth" => statement::calls::statement_depth,
        b"statement_is_no_op" => statement::calls::statement_is_no_op,
        b"memory_limit" => memory_limit,
        b"unchecked_writes_end" if worker::applies_for_mesh() => {
            crate::rows::local_writes::unchecked_writes_end
        }
        b"statement_facts" => statement::calls::statement_facts,
        b"statement_settings" => statement::calls::statement_settings,
        b"statement_text" => statement::calls::statement_text,
        _ => return None,
    })
}

/// Makes a call run the module's code, if the function has a replacement.
pub fn replace_body(function: &mut pg_sys::FmgrInfo) {
    if let Some(native) = find_replacement(function.fn_oid) {
        // SAFETY: `Call` has the layout of the pointer that PostgreSQL passes.
        function.fn_addr = unsafe { std::mem::transmute::<Function, pg_sys::PGFunction>(native) };
    }
}

/// In another database any role can create a schema with our name. So the function must belong to a superuser.
#[pg_guard]
pub extern "C-unwind" fn find_replacement(function: pg_sys::Oid) -> Option<Function> {
    let row = Procedure::find(function)?;
    function_by_name(row.name().to_bytes())
        .filter(|_| row.pronamespace == worker::own_schema() && pg::is_superuser(row.proowner))
}

/// `pgaa.invalidate_relation(relation)`
#[pg_guard]
extern "C-unwind" fn invalidate_relation(call: Call) -> pg_sys::Datum {
    let relation = call.value(0).value() as u32;
    // SAFETY: PostgreSQL raises an error for an unknown OID.
    unsafe { pg_sys::CacheInvalidateRelcacheByRelid(relation.into()) };
    pg_sys::Datum::null()
}

/// `pgaa.memory_limit()`
#[pg_guard]
extern "C-unwind" fn memory_limit(call: Call) -> pg_sys::Datum {
    call.result(pg::memory::limit_bytes().map(Into::into))
}
