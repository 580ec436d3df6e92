//! Sends what applications do to large objects, and gives new ones OIDs that no other node takes: see
//! `docs/design/large-objects.md`.
//!
//! The wrappers own nothing, so an error may jump over them. All of these functions are strict.

use super::builtins::Function;
use super::home::undo_log;
use crate::locks::heap;
use crate::mesh::own_function::{call_with, find_own_function};
use crate::mesh::{own_table, scope};
use crate::pg::scratch::Scratch;
use crate::pg::tree::{Node, Tree};
use crate::pg::{self, Call};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, ObjectAccessType, ObjectType::OBJECT_LARGEOBJECT, Oid};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// Three pages of a large object. A message with these fits into one page of its table.
const CHUNK_BYTES: usize = 6144;

/// The lowest bits of an OID are the ordinal of the node that has chosen it.
const ORDINAL_BITS: u32 = 7;

/// `pgaa.large_object_change.action`
const CREATE: u8 = b'c';
const DESCRIBE: u8 = b'd';
const TRUNCATE: u8 = b't';
const UNLINK: u8 = b'u';
const WRITE: u8 = b'w';

thread_local! {
    /// By descriptor. PostgreSQL refuses one that is closed, so its entry can stay.
    static OPENED: RefCell<BTreeMap<i32, Datum>> = const { RefCell::new(BTreeMap::new()) };
    /// The object that the current transaction has created last; or 0.
    static LAST_CREATED: Cell<u32> = const { Cell::new(0) };
    /// The objects whose owner the running statement has changed.
    static ALTERED: RefCell<BTreeSet<u32>> = const { RefCell::new(BTreeSet::new()) };
}

// Not pgrx's wrappers, which would raise errors again without their position and context.
unsafe extern "C-unwind" {
    fn be_lo_create(call: Call) -> Datum;
    fn be_lo_from_bytea(call: Call) -> Datum;
    fn be_lo_get_fragment(call: Call) -> Datum;
    fn be_lo_import_with_oid(call: Call) -> Datum;
    fn be_lo_open(call: Call) -> Datum;
    fn be_lo_put(call: Call) -> Datum;
    fn be_lo_tell64(call: Call) -> Datum;
    fn be_lo_truncate(call: Call) -> Datum;
    fn be_lo_truncate64(call: Call) -> Datum;
    fn be_lowrite(call: Call) -> Datum;
    fn DirectFunctionCall1Coll(function: Function, collation: Oid, first: Datum) -> Datum;
    fn DirectFunctionCall2Coll(
        function: Function,
        collation: Oid,
        first: Datum,
        second: Datum,
    ) -> Datum;
    fn DirectFunctionCall3Coll(
        function: Function,
        collation: Oid,
        first: Datum,
        second: Datum,
        third: Datum,
    ) -> Datum;
    fn GetNewObjectId() -> u32;
    fn LargeObjectExists(object: u32) -> bool;
}

pub fn install() {
    pg::on_transaction(|_| LAST_CREATED.set(0));
}

/// Skips the object that this transaction has just created, because no other node knows it.
fn lock_object(object: Datum) {
    if object.value() as u32 != LAST_CREATED.get() {
        heap::lock_large_object(object.value() as u32);
    }
}

/// `lo_creat(mode)`
pub extern "C-unwind" fn lo_creat(_call: Call) -> Datum {
    create_object(0.into())
}

/// `lo_create(object)`
pub extern "C-unwind" fn lo_create(call: Call) -> Datum {
    create_object(call.value(0))
}

fn create_object(wanted: Datum) -> Datum {
    // SAFETY: the function takes an OID.
    unsafe { DirectFunctionCall1Coll(be_lo_create, Oid::INVALID, choose_oid(wanted)) }
}

/// `lo_from_bytea(object, data)`
pub unsafe extern "C-unwind" fn from_bytea(call: Call) -> Datum {
    // SAFETY: passes arguments of the same types.
    unsafe {
        let object = DirectFunctionCall2Coll(
            be_lo_from_bytea,
            Oid::INVALID,
            choose_oid(call.value(0)),
            call.value(1),
        );
        send_data(object, 0, call.value(1));
        object
    }
}

/// `lo_import(path [, object])`
pub unsafe extern "C-unwind" fn lo_import(call: Call) -> Datum {
    // SAFETY: passes arguments of the same types.
    unsafe {
        let wanted = choose_oid(call.arguments().get(1).map_or(0.into(), |it| it.value));
        let object =
            DirectFunctionCall2Coll(be_lo_import_with_oid, Oid::INVALID, call.value(0), wanted);
        send_content(object);
        object
    }
}

/// `lo_open(object, mode)`
pub unsafe extern "C-unwind" fn lo_open(call: Call) -> Datum {
    // SAFETY: passes the call on.
    let (descriptor, object) = (unsafe { be_lo_open(call) }, call.value(0));
    OPENED.with_borrow_mut(|opened| opened.insert(descriptor.value() as i32, object));
    descriptor
}

/// `lowrite(descriptor, data)`
pub unsafe extern "C-unwind" fn lo_write(call: Call) -> Datum {
    // SAFETY: passes the call on, and its descriptor.
    unsafe {
        lock_object(opened_object(call));
        let written = be_lowrite(call);
        let end = DirectFunctionCall1Coll(be_lo_tell64, Oid::INVALID, call.value(0));
        send_data(
            opened_object(call),
            end.value() - written.value(),
            call.value(1),
        );
        written
    }
}

/// `lo_put(object, position, data)`
pub unsafe extern "C-unwind" fn lo_put(call: Call) -> Datum {
    // SAFETY: passes the call on.
    unsafe {
        lock_object(call.value(0));
        let result = be_lo_put(call);
        send_data(call.value(0), call.value(1).value(), call.value(2));
        result
    }
}

/// `lo_truncate(descriptor, length)`
pub unsafe extern "C-unwind" fn lo_truncate(call: Call) -> Datum {
    lock_object(opened_object(call));
    // SAFETY: passes the call on.
    let result = unsafe { be_lo_truncate(call) };
    send_length(opened_object(call), call.value(1).value() as u32 as usize);
    result
}

/// `lo_truncate64(descriptor, length)`
pub unsafe extern "C-unwind" fn lo_truncate64(call: Call) -> Datum {
    lock_object(opened_object(call));
    // SAFETY: passes the call on.
    let result = unsafe { be_lo_truncate64(call) };
    send_length(opened_object(call), call.value(1).value());
    result
}

/// The object whose descriptor is a call's first argument.
fn opened_object(call: Call) -> Datum {
    let descriptor = call.value(0).value() as i32;
    OPENED.with_borrow(|opened| opened.get(&descriptor).copied().unwrap_or(0.into()))
}

/// The OID that was asked for, or a free one of this node. 0 leaves the choice to PostgreSQL.
#[pg_guard]
extern "C-unwind" fn choose_oid(wanted: Datum) -> Datum {
    if wanted.value() as u32 != 0 {
        // Another node may be creating it.
        lock_object(wanted);
    }
    let is_open = wanted.value() as u32 == 0 && !pg::is_recovering();
    let Some(ordinal) = is_open
        .then(|| own_table::read_local_column(c"ordinal"))
        .flatten()
    else {
        return wanted;
    };
    for _ in 0..=u32::MAX >> ORDINAL_BITS {
        // SAFETY: takes the server's next OID, and looks one up. The closure owns nothing that an error would have to drop.
        let free = unsafe {
            pg_sys::ffi::pg_guard_ffi_boundary(|| {
                let candidate =
                    GetNewObjectId() << ORDINAL_BITS | (ordinal as u32 % (1 << ORDINAL_BITS));
                (candidate >= pg_sys::FirstNormalObjectId && !LargeObjectExists(candidate))
                    .then_some(candidate)
            })
        };
        if let Some(object) = free {
            return object.into();
        }
        pgrx::check_for_interrupts();
    }
    pgrx::error!("this node has no free OID for a large object");
}

/// Tells `pgaa.note_large_object()` of an application's change. Returns whether the object is replicated.
fn note_change(object: Datum, action: u8) -> bool {
    // Every node runs an extension's script itself.
    if scope::is_mesh_process() || pg::is_creating_extension() {
        return false;
    }
    undo_log::note_large_object(object.value() as u32);
    let mut scratch = Scratch::new(c"pgaa large object");
    // SAFETY: the arguments have these types, and the result is a boolean.
    unsafe {
        scratch.run(|| {
            let function =
                find_own_function(c"note_large_object", &[pg_sys::OIDOID, pg_sys::CHAROID])?;
            pg::next_command();
            call_with(function, &[object, action.into()])
        })
    }
    .is_some_and(|is_sent| is_sent.value() != 0)
}

/// # Safety
///
/// The data must be a `bytea`.
unsafe fn emit_change(object: Datum, action: u8, position: usize, data: Option<Datum>) {
    let message = [
        Some(object),
        Some(action.into()),
        Some(position.into()),
        data,
        None,
    ];
    // SAFETY: the caller's promise. The other values are not pointers.
    unsafe { own_table::insert_transient(c"large_object_change", &message) }
}

/// # Safety
///
/// The data must be a `bytea`.
#[pg_guard]
unsafe extern "C-unwind" fn send_data(object: Datum, position: usize, data: Datum) {
    if !note_change(object, WRITE) {
        return;
    }
    // SAFETY: the data is a bytea, which outlives its chunks.
    let data = unsafe {
        pgrx::varlena_to_byte_slice(pg_sys::pg_detoast_datum_packed(data.cast_mut_ptr()))
    };
    let mut scratch = Scratch::new(c"pgaa large object");
    for (chunk, position) in data
        .chunks(CHUNK_BYTES)
        .zip((position..).step_by(CHUNK_BYTES))
    {
        // SAFETY: the chunk becomes a bytea, which isn't kept.
        unsafe {
            scratch.run(|| emit_change(object, WRITE, position, pgrx::IntoDatum::into_datum(chunk)))
        };
        pgrx::check_for_interrupts();
    }
}

#[pg_guard]
extern "C-unwind" fn send_content(object: Datum) {
    let mut scratch = Scratch::new(c"pgaa large object");
    let mut send = |position: usize| {
        // SAFETY: the arguments have the function's types, and it returns a bytea. The inner closure owns nothing.
        unsafe {
            scratch.run(|| {
                let chunk = pg_sys::ffi::pg_guard_ffi_boundary(|| {
                    DirectFunctionCall3Coll(
                        be_lo_get_fragment,
                        Oid::INVALID,
                        object,
                        position.into(),
                        CHUNK_BYTES.into(),
                    )
                });
                emit_change(object, WRITE, position, Some(chunk));
                pg_sys::VARSIZE_ANY_EXHDR!(chunk.cast_mut_ptr::<pg_sys::varlena>()).get() as usize
            })
        }
    };
    if note_change(object, WRITE) {
        // SAFETY: the calling statement's snapshot doesn't see the new object. After an error the rollback removes this one.
        unsafe {
            pg_sys::PushCopiedSnapshot(pg_sys::GetActiveSnapshot());
            pg_sys::UpdateActiveSnapshotCommandId();
        }
        let mut position = 0;
        while send(position) == CHUNK_BYTES {
            position += CHUNK_BYTES;
            pgrx::check_for_interrupts();
        }
        // SAFETY: pushed above.
        unsafe { pg_sys::PopActiveSnapshot() };
    }
}

#[pg_guard]
extern "C-unwind" fn send_length(object: Datum, length: usize) {
    if note_change(object, TRUNCATE) {
        // SAFETY: the object is an OID.
        unsafe { emit_change(object, TRUNCATE, length, None) };
    }
}

/// Call it from the object access hook, which also sees what extensions, `DROP OWNED` and `REASSIGN OWNED` do.
#[pg_guard]
pub extern "C-unwind" fn note_access(access: ObjectAccessType::Type, object: Oid) {
    match access {
        ObjectAccessType::OAT_POST_CREATE => {
            LAST_CREATED.set(object.to_u32());
            note_change(object.into(), CREATE);
        }
        ObjectAccessType::OAT_DROP => {
            lock_object(object.into());
            note_change(object.into(), UNLINK);
        }
        ObjectAccessType::OAT_POST_ALTER => {
            ALTERED.with_borrow_mut(|all| all.insert(object.to_u32()));
        }
        _ => {}
    }
}

/// Is it one of the two catalogs by which versions of PostgreSQL name large objects?
pub fn is_class(class: Oid) -> bool {
    matches!(class.to_u32(), 2613 | 2995)
}

/// The large objects whose owner, privileges or comment a statement sets. It is no schema change.
pub fn named_by(statement: Tree<'_>) -> Vec<Tree<'_>> {
    match statement.node() {
        Node::AlterOwner(it) if it.objectType == OBJECT_LARGEOBJECT => vec![it.object()],
        Node::Comment(it) if it.objtype == OBJECT_LARGEOBJECT => vec![it.object()],
        Node::Grant(it) if it.objtype == OBJECT_LARGEOBJECT => it.objects().items().collect(),
        _ => Vec::new(),
    }
}

fn oids_in(statement: Tree<'_>) -> BTreeSet<u32> {
    // SAFETY: these nodes are numbers. One that is no OID raises the error that the statement would.
    let parse = |number: Tree| unsafe { pg_sys::oidparse(number.as_ptr()) }.to_u32();
    named_by(statement).into_iter().map(parse).collect()
}

/// Call it before each statement. An object's owner, privileges and comment are sent together, so their changes must take turns.
#[pg_guard]
pub extern "C-unwind" fn before_statement(statement: Tree) {
    for object in oids_in(statement) {
        lock_object(object.into());
    }
}

/// Call it after a statement that may have set owners, privileges or comments.
#[pg_guard]
pub extern "C-unwind" fn note_statement(statement: Tree) {
    let mut objects = ALTERED.take();
    objects.extend(oids_in(statement));
    for object in objects {
        // `REASSIGN OWNED` doesn't name its objects, so they can only be locked now.
        lock_object(object.into());
        note_change(object.into(), DESCRIBE);
    }
}
