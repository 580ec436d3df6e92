//! Our triggers on the tables of users. They are internal, so `pg_dump` leaves them out.

use pgrx::{pg_guard, pg_sys};
use std::ffi::{CStr, c_char};
use std::ptr::{null, null_mut};

/// PostgreSQL appends the trigger's OID to these names.
pub const KEEP_NEWER: &[u8] = b"pgaa_keep_newer";
pub const SEND: &[u8] = b"~pgaa_send";

/// `pgaa.replace_trigger(relation, name, function, enabled, replaced)`
#[pg_guard]
pub unsafe extern "C-unwind" fn replace_trigger(call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    let oid = |value: pg_sys::Datum| pg_sys::Oid::from(value.value() as u32);
    // SAFETY: the arguments have the types of the function's declaration. PostgreSQL checks and locks the objects.
    unsafe {
        if !pg_sys::superuser() {
            pgrx::error!("this function needs a superuser");
        }
        let [created @ .., replaced] =
            [0, 1, 2, 3, 4].map(|place| pgrx::pg_getarg_datum(call, place));
        if let Some(trigger) = replaced {
            let address = pg_sys::ObjectAddress {
                classId: pg_sys::TriggerRelationId,
                objectId: oid(trigger),
                objectSubId: 0,
            };
            pg_sys::performDeletion(
                &address,
                pg_sys::DropBehavior::DROP_RESTRICT,
                pg_sys::PERFORM_DELETION_INTERNAL as i32,
            );
        }
        if let [Some(table), Some(name), Some(function), Some(enabled)] = created {
            let mut statement = pg_sys::CreateTrigStmt {
                type_: pg_sys::NodeTag::T_CreateTrigStmt,
                trigname: name.cast_mut_ptr(),
                row: true,
                timing: pg_sys::TRIGGER_TYPE_BEFORE as i16,
                events: (pg_sys::TRIGGER_TYPE_UPDATE | pg_sys::TRIGGER_TYPE_DELETE) as i16,
                ..Default::default()
            };
            let none = pg_sys::InvalidOid;
            pg_sys::CreateTriggerFiringOn(
                &mut statement,
                null(),
                oid(table),
                none,
                none,
                none,
                oid(function),
                none,
                null_mut(),
                true,
                false,
                enabled.value() as c_char,
            );
        }
        pg_sys::CommandCounterIncrement();
    }
    0.into()
}

/// The data of a call by a row trigger. Raises an error for any other call.
///
/// # Safety
///
/// The result is valid until the call returns.
pub unsafe fn row_trigger<'a>(call: pg_sys::FunctionCallInfo) -> &'a pg_sys::TriggerData {
    // SAFETY: the kind of the context is checked before it is read.
    let trigger = unsafe {
        pgrx::called_as_trigger(call).then(|| &*(*call).context.cast::<pg_sys::TriggerData>())
    };
    let Some(trigger) = trigger.filter(|trigger| !trigger.tg_trigtuple.is_null()) else {
        pgrx::error!("this function must be called by a row trigger");
    };
    trigger
}

/// Disables our triggers with these names in a statement's copy of a table's triggers.
pub fn hide(triggers: &mut pg_sys::TriggerDesc, names: &[&[u8]]) {
    let before_row = pg_sys::TRIGGER_TYPE_BEFORE | pg_sys::TRIGGER_TYPE_ROW;
    let mut other_events = 0;
    for trigger in all(triggers) {
        let kind = trigger.tgtype as u32;
        if names.iter().any(|name| is_ours(trigger, name)) {
            trigger.tgenabled = pg_sys::TRIGGER_DISABLED as c_char;
        } else if kind & before_row == before_row {
            other_events |= kind;
        }
    }
    triggers.trig_update_before_row &= other_events & pg_sys::TRIGGER_TYPE_UPDATE != 0;
    triggers.trig_delete_before_row &= other_events & pg_sys::TRIGGER_TYPE_DELETE != 0;
}

/// Triggers fire in the order of their names, and names that are not ASCII come after ours.
pub fn send_last(triggers: &mut pg_sys::TriggerDesc) {
    let all = all(triggers);
    if let Some(place) = all.iter().position(|trigger| is_ours(trigger, SEND)) {
        all[place..].rotate_left(1);
    }
}

/// Do the table's updates and deletes travel through `pgaa.row_change`?
pub fn sends_changes(triggers: &mut pg_sys::TriggerDesc) -> bool {
    all(triggers).iter().any(|trigger| is_ours(trigger, SEND))
}

fn all(triggers: &mut pg_sys::TriggerDesc) -> &mut [pg_sys::Trigger] {
    // SAFETY: PostgreSQL makes a descriptor only for one trigger or more.
    unsafe { std::slice::from_raw_parts_mut(triggers.triggers, triggers.numtriggers as usize) }
}

fn is_ours(trigger: &pg_sys::Trigger, name: &[u8]) -> bool {
    // SAFETY: every trigger has a name.
    trigger.tgisinternal
        && unsafe { CStr::from_ptr(trigger.tgname) }
            .to_bytes()
            .starts_with(name)
}
