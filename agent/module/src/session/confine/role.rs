//! Chooses the role that a user's function runs as.

use super::tables::{self, Owners};
use crate::pg;
use pgrx::pg_sys::{self, Oid};

/// `fired_for` is the owner of a trigger's table. `None` if every choice could give one role the rights of another.
pub fn for_call(function_owner: Oid, fired_for: Option<Oid>) -> Option<Oid> {
    let owners = fired_for.map_or_else(tables::table_owners, |owner| Owners::Open(vec![owner]));
    let chosen = choose_role(function_owner, owners, pg::is_superuser, includes);
    let session = pg::outer_user();
    if pg::is_superuser(session) {
        return chosen;
    }
    // In one of our triggers. The user can open any table that it may read.
    let allowed = chosen.filter(|role| includes(session, *role));
    Some(allowed.unwrap_or(session))
}

/// Does the member have the role's rights, or can it acquire them? Since PostgreSQL 16 a membership may allow neither.
fn includes(member: Oid, role: Oid) -> bool {
    // SAFETY: catalog lookups.
    unsafe {
        #[cfg(not(feature = "pg15"))]
        if !pg_sys::has_privs_of_role(member, role) && !pg_sys::member_can_set_role(member, role) {
            return pg_sys::is_admin_of_role(member, role);
        }
        pg_sys::is_member_of_role(member, role)
    }
}

/// The table's owner; for a superuser's table the function's. Of several, the one whose rights all others have.
fn choose_role<Role: Copy>(
    function_owner: Role,
    owners: Owners<Role>,
    is_superuser: impl Fn(Role) -> bool,
    includes: impl Fn(Role, Role) -> bool,
) -> Option<Role> {
    let mut roles = match owners {
        Owners::Open(owners) => owners,
        Owners::Locked(owners) => [owners, vec![function_owner]].concat(),
    };
    for role in roles.iter_mut().filter(|role| is_superuser(**role)) {
        *role = function_owner;
    }
    let is_least = |role: &Role| roles.iter().all(|other| includes(*other, *role));
    roles.iter().copied().find(is_least)
}

#[cfg(test)]
mod tests {
    use super::Owners::{Locked, Open};
    use super::*;

    #[test]
    fn a_function_gets_no_rights_that_its_table_s_owner_lacks() {
        let includes = |member, role| member == role || member == "root";
        for (function_owner, owners, expected) in [
            ("a", Open(vec!["a"]), Some("a")),
            ("b", Open(vec!["a"]), Some("a")),
            ("root", Open(vec!["a"]), Some("a")),
            ("b", Open(vec!["root"]), Some("b")),
            ("root", Open(vec!["root"]), Some("root")),
            ("a", Open(vec!["a", "b"]), None),
            ("b", Open(vec!["a", "root"]), None),
            ("a", Locked(vec![]), Some("a")),
            ("root", Locked(vec!["a"]), Some("a")),
            ("b", Locked(vec!["a"]), None),
        ] {
            let chosen = choose_role(function_owner, owners, |role| role == "root", includes);
            assert_eq!(chosen, expected);
        }
    }
}
