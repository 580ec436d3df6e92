//! The schema changes that this process is running: a function in one of them may run another.

use super::facts::Facts;
use super::portable::PortableText;
use super::session::{self, Settings};
use super::temporary::{self, Subject};
use super::{
    adapt, clock, event_triggers, first_commit, no_op, parser, role_clause, unlogged, volatility,
};
use crate::locks::{acquire, known_tables, tables};
use crate::mesh::own_function::{call_own_function, call_typed};
use crate::mesh::scope::{self, Identity, Scope};
use crate::mesh::worker;
use crate::pg::tree::{Node, Tree};
use crate::pg::{self, copy_bytes};
use crate::rows::local_writes;
use crate::session::{databases, index_builds, large_objects};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, NodeTag, Oid};
use std::cell::RefCell;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::rc::Rc;

/// Statements that fire event triggers, and change nothing that is replicated as a schema change.
const LOCAL: &[NodeTag] = &[
    NodeTag::T_AlterSubscriptionStmt,
    NodeTag::T_CreateSubscriptionStmt,
    NodeTag::T_DropSubscriptionStmt,
    NodeTag::T_RefreshMatViewStmt,
    NodeTag::T_ReindexStmt,
];

const PG_CONSTRAINT: Oid = Oid::from_u32(2606);

#[derive(Clone)]
struct Frame {
    /// These two are valid while the statement runs.
    planned: *mut pg_sys::PlannedStmt,
    source: *const c_char,
    subtransaction: pg_sys::SubTransactionId,
    role: Oid,
    subject: Subject,
    /// The event triggers have nothing, or nothing more, to do for it.
    is_closed: bool,
    /// It seemed to have nothing to do, and has created or dropped nothing so far.
    is_no_op: bool,
    reads_settings: bool,
    /// Its text says `UNLOGGED`, and its tree doesn't.
    is_made_logged: bool,
    /// A concurrent statement has several transactions.
    has_committed: bool,
    captured: Option<Rc<Captured>>,
    /// While a user's event trigger fires for it: has that changed the schema?
    event_trigger: Option<bool>,
}

/// A statement as the event triggers see it.
pub struct Captured {
    pub facts: Vec<u8>,
    /// `None` if an extension has run the statement without its text.
    pub text: Option<PortableText>,
    pub settings: Settings,
}

thread_local! {
    static FRAMES: RefCell<Vec<Frame>> = const { RefCell::new(Vec::new()) };
}

static mut NEXT_ACCESS_HOOK: pg_sys::object_access_hook_type = None;

pub fn install() {
    pg::on_transaction(on_transaction);
    pg::on_subtransaction_abort(on_subtransaction_abort);
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT_ACCESS_HOOK = pg_sys::object_access_hook;
        pg_sys::object_access_hook = Some(on_access);
    }
}

#[derive(Clone, Copy)]
#[repr(C)]
pub struct Entered {
    /// The statement to run.
    pub planned: *mut pg_sys::PlannedStmt,
    frames_before: usize,
}

/// # Safety
///
/// The statement and its source must stay valid until [`leave_statement`] or the rollback.
#[pg_guard]
pub unsafe extern "C-unwind" fn enter_statement(
    planned: *mut pg_sys::PlannedStmt,
    source: *const c_char,
    context: pg_sys::ProcessUtilityContext::Type,
) -> Entered {
    let (mut planned, frames_before) = (planned, FRAMES.with_borrow(Vec::len));
    // SAFETY: the caller's promise.
    let statement = unsafe { Tree::new((*planned).utilityStmt) };
    // SAFETY: only reads the tree.
    let fires_event_triggers = || unsafe {
        pg_sys::command_tag_event_trigger_ok(pg_sys::CreateCommandTag(statement.as_ptr()))
    };
    // SAFETY: it gets the caller's statement, or a copy.
    let adapted = |planned| unsafe { adapt::adapted_copy(planned) };
    databases::refuse_unreplicated(statement);
    let fires_none = !event_triggers::named_by(statement).is_empty();
    if creates_table_unseen(statement) {
        call_own_function(c"refuse_explained_table");
    } else if context != pg_sys::ProcessUtilityContext::PROCESS_UTILITY_SUBCOMMAND
        && (fires_none || fires_event_triggers())
    {
        with_innermost(|outer| outer.event_trigger = outer.event_trigger.and(Some(true)));
        if scope::is_mesh_process()
            && matches!(statement.node(), Node::CreateIndex(index) if index.concurrent)
        {
            // The agent builds another node's index in a session with that statement's settings.
            clock::adopt_times(&pg::read_setting(clock::SETTING));
            planned = adapted(planned);
        }
        if frames_before == 0 && adapt::is_replicated() {
            planned = adapted(planned);
        }
        // SAFETY: the caller's promise.
        let logged = sends_next_statement().then(|| unsafe { unlogged::logged_copy(planned) });
        planned = logged.flatten().unwrap_or(planned);
        let subject = temporary::subject_of(statement);
        let frame = Frame {
            planned,
            source,
            subtransaction: pg::subtransaction_id(),
            role: Identity::current().role,
            subject,
            is_closed: subject == Subject::SurelyTemporary
                || LOCAL.contains(&statement.tag())
                || !large_objects::named_by(statement).is_empty(),
            reads_settings: session::copies_settings(statement),
            is_made_logged: logged.flatten().is_some(),
            has_committed: false,
            is_no_op: !scope::is_mesh_process() && no_op::is_likely(statement),
            captured: None,
            event_trigger: None,
        };
        FRAMES.with_borrow_mut(|frames| frames.push(frame));
        known_tables::note_schema_change();
        event_triggers::keep_own_enabled();
        let is_users = Identity::current().scope() == Scope::Application;
        if fires_none && is_users && !scope::is_mesh_process() {
            innermost_statement();
            call_own_function(c"capture_event_trigger");
        }
    }
    Entered {
        planned,
        frames_before,
    }
}

#[pg_guard]
pub extern "C-unwind" fn leave_statement(entered: Entered) {
    FRAMES.with_borrow_mut(|frames| frames.truncate(entered.frames_before));
    restore_overrides();
}

/// Restores the overridden settings after a statement, or its failure.
fn restore_overrides() {
    volatility::restore_cache();
    role_clause::restore_hooks();
    event_triggers::keep_own_enabled();
}

pub fn has_frames() -> bool {
    FRAMES.with_borrow(|frames| !frames.is_empty())
}

/// Is the innermost statement one that may check whether an expression is immutable?
pub fn checks_volatility() -> bool {
    use NodeTag::{T_AlterTableStmt, T_CreateSchemaStmt, T_CreateStmt, T_IndexStmt};
    // SAFETY: the statement is running.
    let tag = with_innermost(|frame| unsafe { (*(*frame.planned).utilityStmt).type_ });
    matches!(
        tag,
        Some(T_AlterTableStmt | T_CreateSchemaStmt | T_CreateStmt | T_IndexStmt)
    )
}

/// Have our event triggers begun with the innermost statement, and not finished?
pub fn is_being_captured() -> bool {
    with_innermost(|frame| frame.captured.is_some() && !frame.is_closed) == Some(true)
}

/// A user's event trigger fires. What it runs before the statement is no part of that. Returns the argument of
/// [`leave_event_trigger`].
pub fn enter_event_trigger(is_before: bool) -> bool {
    let enter = |frame: &mut Frame| {
        let was_closed = frame.is_closed;
        frame.is_closed |= is_before;
        frame.event_trigger = Some(false);
        was_closed
    };
    with_innermost(enter) == Some(true)
}

/// Returns whether the trigger has changed the schema.
pub fn leave_event_trigger(was_closed: bool) -> bool {
    let leave = |frame: &mut Frame| {
        frame.is_closed = was_closed;
        frame.event_trigger.take()
    };
    with_innermost(leave).flatten() == Some(true)
}

/// Has a user's event trigger run the innermost statement itself?
fn is_triggered() -> bool {
    FRAMES.with_borrow(|frames| {
        let mut outer = frames.iter().rev().skip(1);
        let cause = outer.find(|frame| frame.event_trigger.is_some() || !frame.is_closed);
        cause.is_some_and(|frame| frame.event_trigger.is_some())
    })
}

/// Would the other nodes get the text of a statement that begins now? A nested statement isn't sent, because they run it themselves.
fn sends_next_statement() -> bool {
    let is_outermost = FRAMES.with_borrow(|frames| {
        let mut outer = frames.iter().rev();
        let cause = outer.find(|frame| frame.event_trigger.is_some() || !frame.is_closed);
        cause.is_none_or(|frame| frame.event_trigger.is_some())
    });
    is_outermost && !scope::is_mesh_process() && !pg::is_creating_extension()
}

/// `EXPLAIN ANALYZE CREATE TABLE AS` fires no event trigger.
fn creates_table_unseen(statement: Tree) -> bool {
    // SAFETY: checks the value of an option as EXPLAIN does.
    let is_on = |option: Tree| unsafe { pg_sys::defGetBoolean(option.as_ptr().cast()) };
    let Node::Explain(explain) = statement.node() else {
        return false;
    };
    let Node::Query(query) = explain.query().node() else {
        return false;
    };
    let (created, mut options) = (query.utilityStmt().created(), explain.options().options());
    created.is_some_and(|new| !temporary::is_declared_temporary(new))
        && options.any(|(name, option)| name == b"analyze" && is_on(option.tree()))
}

/// 0 if the innermost statement is closed, 1 if it is part of no other open one, and more if it is.
pub fn nesting_depth() -> usize {
    FRAMES.with_borrow(|frames| match frames.last() {
        Some(frame) if frame.is_closed => 0,
        _ => frames
            .iter()
            .filter(|frame| !frame.is_closed)
            .count()
            .max(1),
    })
}

/// Statements that later event triggers run are no part of the innermost one.
pub fn close_innermost() {
    with_innermost(|frame| frame.is_closed = true);
}

pub fn is_no_op() -> bool {
    with_innermost(|frame| frame.is_no_op) == Some(true)
}

/// May the innermost statement have read a custom setting?
pub fn has_read_settings() -> bool {
    with_innermost(|frame| frame.reads_settings) == Some(true)
}

/// The innermost statement. The first call must come before it runs, because that changes its tree and may change
/// settings.
pub fn innermost_statement() -> Option<Rc<Captured>> {
    let frame = with_innermost(|frame| frame.clone())?;
    // SAFETY: the statement is running.
    let capture = || unsafe { capture_statement(&frame) };
    let captured = frame.captured.clone().unwrap_or_else(capture);
    with_innermost(|frame| frame.captured = Some(Rc::clone(&captured)));
    Some(captured)
}

/// Takes the innermost statement's table locks on all nodes. Its names are looked up as its role, with this `search_path`.
pub fn lock_tables(path: &CStr) {
    let Some((planned, role)) =
        with_innermost(|frame| (frame.planned, frame.role)).filter(|_| acquire::takes_locks())
    else {
        return;
    };
    // SAFETY: the statement is running.
    let statement = unsafe { Tree::new((*planned).utilityStmt) };
    let targets = pg::with_settings_level(false, || {
        pg::set_parameter(c"search_path", path, pg_sys::GucAction::GUC_ACTION_SAVE);
        Identity::current()
            .with_role(role)
            .run(|| tables::targets_of(statement))
    });
    tables::lock_everywhere(&targets, true);
}

fn with_innermost<T>(use_frame: impl FnOnce(&mut Frame) -> T) -> Option<T> {
    FRAMES.with_borrow_mut(|frames| frames.last_mut().map(use_frame))
}

/// # Safety
///
/// The statement must be running.
unsafe fn capture_statement(frame: &Frame) -> Rc<Captured> {
    let (role, subject) = (frame.role, frame.subject);
    // SAFETY: the caller's promise.
    let (statement, (offset, text)) = unsafe {
        let planned = &*frame.planned;
        (
            Tree::new(planned.utilityStmt),
            own_text(planned, frame.source),
        )
    };
    let standard_strings = parser::standard_strings_of(&text, statement);
    let tokens = standard_strings.map_or_else(Vec::new, |value| parser::scan_tokens(&text, value));
    let mut facts = Facts::of(&[statement], &tokens);
    facts.add_conversions(statement, text.as_bytes(), &tokens);
    // SAFETY: a catalog lookup, a setting and a constant. All are strings.
    unsafe {
        facts.add("author", copy_bytes(pg_sys::GetUserNameFromId(role, false)));
        facts.add("path", copy_bytes(pg_sys::namespace_search_path));
        let tag = pg_sys::GetCommandTagName(pg_sys::CreateCommandTag(statement.as_ptr()));
        facts.add("tag", copy_bytes(tag));
    }
    facts.flag("triggered", is_triggered());
    facts.flag("mixed", subject == Subject::Mixed);
    facts.flag("temporary", subject == Subject::Temporary);
    if subject == Subject::Unknown {
        facts.flag("mentions_temporary", temporary::is_mentioned(&tokens));
    }
    let mut portable =
        standard_strings.map(|_| PortableText::new(statement, text.as_bytes(), &tokens, offset));
    if let Some(portable) = portable.as_mut().filter(|_| frame.is_made_logged) {
        portable.make_logged(&tokens);
    }
    Rc::new(Captured {
        facts: facts.to_json(),
        text: portable,
        settings: Settings::of_session(standard_strings.unwrap_or(true)),
    })
}

/// A statement's part of its query string, and where that begins.
///
/// # Safety
///
/// The source must be null or that of the statement.
unsafe fn own_text(planned: &pg_sys::PlannedStmt, source: *const c_char) -> (usize, CString) {
    let offset = usize::try_from(planned.stmt_location).unwrap_or(0);
    // SAFETY: the location and length of a statement lie within its source. A length of 0 means all the rest, and
    // only then is the rest read: a script can have thousands of statements.
    let text = unsafe {
        match usize::try_from(planned.stmt_len) {
            _ if source.is_null() => &[],
            Ok(length @ 1..) => std::slice::from_raw_parts(source.add(offset).cast(), length),
            _ => CStr::from_ptr(source.add(offset)).to_bytes(),
        }
    };
    (offset, CString::new(text).unwrap_or_default())
}

fn on_transaction(event: pg_sys::XactEvent::Type) {
    super::queried::clear();
    match event {
        pg_sys::XactEvent::XACT_EVENT_ABORT => {
            FRAMES.with_borrow_mut(Vec::clear);
            restore_overrides();
            clock::restore_times();
            index_builds::ignore_snapshots(false);
        }
        pg_sys::XactEvent::XACT_EVENT_PRE_COMMIT => {
            if let Some(statement) = note_first_commit() {
                first_commit::precede_commit(statement);
            }
        }
        pg_sys::XactEvent::XACT_EVENT_COMMIT if has_frames() => first_commit::follow_commit(),
        _ => {}
    }
}

/// Returns the kind of the innermost statement, if that is being captured and hasn't committed before.
fn note_first_commit() -> Option<NodeTag> {
    with_innermost(|frame| {
        let is_first = !std::mem::replace(&mut frame.has_committed, true);
        // SAFETY: the statement is running.
        (is_first && frame.captured.is_some())
            .then(|| unsafe { (*(*frame.planned).utilityStmt).type_ })
    })?
}

fn on_subtransaction_abort(ended: pg_sys::SubTransactionId) {
    FRAMES.with_borrow_mut(|frames| frames.retain(|frame| frame.subtransaction < ended));
    restore_overrides();
    clock::on_rollback(ended);
    crate::session::home::ties::check_term();
    index_builds::ignore_snapshots(false);
}

unsafe extern "C-unwind" fn on_access(
    access: pg_sys::ObjectAccessType::Type,
    class: Oid,
    object: Oid,
    part: c_int,
    argument: *mut c_void,
) {
    // SAFETY: passes the call on unchanged. This frame owns nothing, so an error may jump over it.
    unsafe {
        if let Some(next) = NEXT_ACCESS_HOOK {
            next(access, class, object, part, argument);
        }
        crate::session::scaffolding::guard::check_access(access, class, object, argument);
    }
    if access == pg_sys::ObjectAccessType::OAT_FUNCTION_EXECUTE
        && session::may_read_settings(object)
    {
        note_reader();
    }
    if access == pg_sys::ObjectAccessType::OAT_FUNCTION_EXECUTE {
        crate::session::home::fence_function(object);
        crate::session::builtins::note_use(object);
    }
    if matches!(
        access,
        pg_sys::ObjectAccessType::OAT_POST_CREATE | pg_sys::ObjectAccessType::OAT_DROP
    ) {
        // Temporary tables are dropped while the process exits.
        let _ =
            FRAMES.try_with(|frames| frames.borrow_mut().last_mut().map(|it| it.is_no_op = false));
    }
    if access == pg_sys::ObjectAccessType::OAT_POST_CREATE && class == PG_CONSTRAINT {
        local_writes::note_constraint();
    }
    if access == pg_sys::ObjectAccessType::OAT_DROP && class == pg_sys::AuthIdRelationId {
        note_dropped_role(object);
    }
    if large_objects::is_class(class) {
        large_objects::note_access(access, object);
    }
    // It also removes rows that its author didn't have.
    if access == pg_sys::ObjectAccessType::OAT_TRUNCATE && worker::applies_for_mesh() {
        local_writes::note_removal(object);
    }
}

/// `DROP ROLE` fires no event trigger.
#[pg_guard]
extern "C-unwind" fn note_dropped_role(role: Oid) {
    call_typed(c"number_dropped_role", [role.into()]);
}

#[pg_guard]
extern "C-unwind" fn note_reader() {
    FRAMES.with_borrow_mut(|frames| {
        if !frames.is_empty() && Identity::current().scope() != Scope::Own {
            for frame in frames {
                frame.reads_settings = true;
            }
        }
    });
}
