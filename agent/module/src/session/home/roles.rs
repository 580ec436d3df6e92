//! Finds the home of a session by its roles, and refuses statements that would change a role's home.

use super::lease::{MESH, site_number};
use crate::mesh::own_function::call_own_function;
use crate::mesh::scope;
use crate::pg::scratch::Scratch;
use crate::pg::tree::Tree;
use crate::pg::{self, copy_bytes};
use crate::session::roles::renames_role;
use pgrx::pg_sys::{self, NodeTag, Oid};
use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting, pg_guard};
use std::cell::{Cell, RefCell};
use std::ffi::{CStr, CString, c_char};
use std::ptr::null_mut;

type TextSetting = GucSetting<Option<CString>>;

static DATABASE: TextSetting = TextSetting::new(None);
static ROLES: TextSetting = TextSetting::new(None);
static SITE_ROLES: TextSetting = TextSetting::new(None);

/// Where a session may write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WriteScope {
    /// On any node.
    Free,
    /// On the home with this number.
    Home(u64),
    /// Nowhere, because its roles have these two homes.
    Several(u64, u64),
}

/// The role that has logged in, and the role that `SET ROLE` has selected.
pub type Users = [Oid; 2];

/// What a session's home depends on, besides the roles' names and memberships.
type Inputs = (Users, [Option<CString>; 2]);

thread_local! {
    /// How often a role or a membership has changed.
    static CHANGES: Cell<u64> = const { Cell::new(0) };
    /// The last result of [`find_write_scope`], with its inputs and that count.
    static FOUND: RefCell<Option<((Inputs, u64), WriteScope)>> = const { RefCell::new(None) };
}

pub fn install() {
    extern "C-unwind" fn on_change(_: pg_sys::Datum, _cache: i32, _hash: u32) {
        CHANGES.set(CHANGES.get() + 1);
    }
    pg::on_role_change(on_change);
    let flags = GucFlags::default();
    for (name, text, setting) in [
        (
            c"pgaa.home_database",
            c"The database in which roles have homes.",
            &DATABASE,
        ),
        (
            c"pgaa.home_roles",
            c"Lets the members of these roles write only on the home.",
            &ROLES,
        ),
        (
            c"pgaa.site_roles",
            c"Pairs of a site and a role, whose members write only on that site's home.",
            &SITE_ROLES,
        ),
    ] {
        GucRegistry::define_string_guc(name, text, c"", setting, GucContext::Sighup, flags);
    }
    let text = c"Lets applications write only on the home.";
    GucRegistry::define_bool_guc(
        c"pgaa.home_only",
        text,
        c"",
        &scope::ONE_WRITER,
        GucContext::Sighup,
        flags,
    );
}

pub fn current_users() -> Users {
    [pg::session_user(), pg::outer_user()]
}

/// Needs a transaction.
pub fn current_write_scope() -> WriteScope {
    let Some(database) = DATABASE.get().filter(|_| scope::is_application()) else {
        return WriteScope::Free;
    };
    // A query can start another one for each of its rows.
    // SAFETY: the name is null or a string, and the result is Rust's own value.
    unsafe {
        Scratch::new(c"pgaa fence").run(|| {
            let name = pg_sys::get_database_name(pg::database_oid());
            if name.is_null() || copy_bytes(name) != database.as_bytes() {
                WriteScope::Free
            } else if scope::ONE_WRITER.get() {
                WriteScope::Home(MESH)
            } else {
                write_scope_of(current_users())
            }
        })
    }
}

/// Since PostgreSQL 16 the creator of a role is a member that can only administer it.
fn can_act_as(user: pg_sys::Oid, role: pg_sys::Oid) -> bool {
    // SAFETY: catalog lookups.
    unsafe {
        #[cfg(not(feature = "pg15"))]
        if !pg_sys::has_privs_of_role(user, role) && !pg_sys::member_can_set_role(user, role) {
            return false;
        }
        pg_sys::is_member_of_role_nosuper(user, role)
    }
}

/// The names in a parameter.
fn split_names(setting: &TextSetting) -> Vec<CString> {
    let Some(text) = setting.get() else {
        return Vec::new();
    };
    // SAFETY: PostgreSQL splits its own copy of the text, into a list of pointers into that copy.
    unsafe {
        let mut names: *mut pg_sys::List = null_mut();
        pg_sys::SplitIdentifierString(
            pg_sys::pstrdup(text.as_ptr()),
            b',' as c_char,
            &raw mut names,
        );
        let cells = pg::list_cells(names).iter();
        cells
            .map(|it| CStr::from_ptr(it.ptr_value.cast()).to_owned())
            .collect()
    }
}

fn write_scope_of(users: Users) -> WriteScope {
    let inputs = ((users, [ROLES.get(), SITE_ROLES.get()]), CHANGES.get());
    let known = FOUND.take().filter(|it| it.0 == inputs);
    let scope = known.map_or_else(|| find_write_scope(users), |it| it.1);
    FOUND.set(Some((inputs, scope)));
    scope
}

fn find_write_scope(users: Users) -> WriteScope {
    let (of_mesh, of_sites) = (split_names(&ROLES), split_names(&SITE_ROLES));
    let pairs = of_sites.as_chunks().0.iter();
    let of_sites = pairs.map(|[site, role]| (site_number(site.as_bytes()), role));
    // A new session would need a scan of the catalog for each listed name.
    let groups = pg::names_with_parent_roles(&users);
    let is_member = |name: &CStr| {
        groups.contains(name)
            && pg::find_role(name)
                .is_some_and(|role| users.iter().any(|user| can_act_as(*user, role)))
    };
    let roles = of_mesh.iter().map(|role| (MESH, role)).chain(of_sites);
    let mut homes = roles.filter(|(_, role)| is_member(role)).map(|it| it.0);
    let Some(home) = homes.next() else {
        return WriteScope::Free;
    };
    let other = homes.find(|it| *it != home);
    other.map_or(WriteScope::Home(home), |other| {
        WriteScope::Several(home, other)
    })
}

/// Do the present settings have this home, with commits that are undone if they are late?
pub fn has_undo_log(home: u64) -> bool {
    if home == MESH {
        scope::has_one_writer()
    } else {
        site_name(home).is_some()
    }
}

fn site_name(home: u64) -> Option<CString> {
    let mut sites = split_names(&SITE_ROLES).into_iter().step_by(2);
    sites.find(|it| site_number(it.as_bytes()) == home)
}

/// The name of a home for error messages. It reads no catalog.
pub fn describe_home(home: u64) -> String {
    match site_name(home) {
        Some(site) => format!("the home of the site {}", site.to_string_lossy()),
        None if home == MESH => "the home of the mesh".to_owned(),
        None => "the home of its site".to_owned(),
    }
}

/// Call it before a utility statement. Returns whether [`check_homes`] must follow that.
#[pg_guard]
pub extern "C-unwind" fn note_homes(statement: Tree) -> bool {
    let changes_members = renames_role(statement)
        || matches!(
            statement.tag(),
            NodeTag::T_AlterRoleStmt
                | NodeTag::T_CreateRoleStmt
                | NodeTag::T_DropRoleStmt
                | NodeTag::T_GrantRoleStmt
        );
    let matters =
        changes_members && SITE_ROLES.get().or(ROLES.get()).is_some() && scope::is_application();
    if matters {
        call_own_function(c"note_homes");
    }
    matters
}

/// Raises an error if the statement has given a role a second home, or has taken its only one.
#[pg_guard]
pub extern "C-unwind" fn check_homes() {
    pg::next_command();
    call_own_function(c"check_homes");
}
