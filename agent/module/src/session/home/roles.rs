//! Finds the home of a session by its roles, and refuses statements that would make a role belong to two homes.

use super::lease::{MESH, site_number};
use crate::mesh::own_function::{call_with, find_own_function};
use crate::mesh::scope;
use crate::pg::scratch::Scratch;
use crate::pg::tree::{Node, Tree};
use crate::pg::{self, copy_bytes};
use pgrx::pg_sys::{self, NodeTag, Oid};
use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting, pg_guard};
use std::ffi::{CStr, CString, c_char};
use std::ptr::null_mut;

type TextSetting = GucSetting<Option<CString>>;

static DATABASE: TextSetting = TextSetting::new(None);
static ROLES: TextSetting = TextSetting::new(None);
static SITE_ROLES: TextSetting = TextSetting::new(None);

/// Where a session may write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Belonging {
    /// On any node.
    Free,
    /// On the home with this number.
    Home(u64),
    /// Nowhere, because its roles have these two homes.
    Several(u64, u64),
}

/// The role that has logged in, and the role that `SET ROLE` has selected.
pub type Users = [Oid; 2];

pub fn install() {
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
pub fn current_belonging() -> Belonging {
    let Some(database) = DATABASE.get().filter(|_| scope::is_application()) else {
        return Belonging::Free;
    };
    // A query can start another one for each of its rows.
    // SAFETY: the name is null or a string, and the result is Rust's own value.
    unsafe {
        Scratch::new(c"pgaa fence").run(|| {
            let name = pg_sys::get_database_name(pg::database_oid());
            if name.is_null() || copy_bytes(name) != database.as_bytes() {
                Belonging::Free
            } else if scope::ONE_WRITER.get() {
                Belonging::Home(MESH)
            } else {
                belonging_of(current_users())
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

fn belonging_of(users: Users) -> Belonging {
    let (of_mesh, of_sites) = (split_names(&ROLES), split_names(&SITE_ROLES));
    let pairs = of_sites.as_chunks().0.iter();
    let of_sites = pairs.map(|[site, role]| (site_number(site.as_bytes()), role));
    let is_member = |name: &CStr| {
        pg::find_role(name).is_some_and(|role| users.iter().any(|user| can_act_as(*user, role)))
    };
    let roles = of_mesh.iter().map(|role| (MESH, role)).chain(of_sites);
    let mut homes = roles.filter(|(_, role)| is_member(role)).map(|it| it.0);
    let Some(home) = homes.next() else {
        return Belonging::Free;
    };
    let other = homes.find(|it| *it != home);
    other.map_or(Belonging::Home(home), |other| {
        Belonging::Several(home, other)
    })
}

/// The name of a home for error messages. It reads no catalog.
pub fn describe_home(home: u64) -> String {
    let names = split_names(&SITE_ROLES);
    let mut sites = names.iter().step_by(2);
    match sites.find(|it| site_number(it.as_bytes()) == home) {
        Some(site) => format!("the home of the site {}", site.to_string_lossy()),
        None if home == MESH => "the home of the mesh".to_owned(),
        None => "the home of its site".to_owned(),
    }
}

/// Counts the roles that belong to several homes. Call it before a utility statement.
///
/// The result is the argument for [`refuse_second_home`]. It is -1 if the statement can't give any role a second home.
#[pg_guard]
pub extern "C-unwind" fn count_shared_roles(statement: Tree) -> i64 {
    let changes_members = match statement.node() {
        Node::Rename(rename) => rename.renameType == pg_sys::ObjectType::OBJECT_ROLE,
        _ => matches!(
            statement.tag(),
            NodeTag::T_AlterRoleStmt | NodeTag::T_CreateRoleStmt | NodeTag::T_GrantRoleStmt
        ),
    };
    if changes_members && SITE_ROLES.get().is_some() && scope::is_application() {
        refuse_second_home(i64::MAX)
    } else {
        -1
    }
}

/// Raises an error if more than `known` roles have several homes, and otherwise returns their number.
#[pg_guard]
pub extern "C-unwind" fn refuse_second_home(known: i64) -> i64 {
    pg::next_command();
    let function = find_own_function(c"refuse_shared_roles", &[pg_sys::INT8OID]);
    // SAFETY: the function takes an integer, and returns one.
    let count = function.and_then(|it| unsafe { call_with(it, &[known.into()]) });
    count.map_or(0, |it| it.value() as i64)
}
