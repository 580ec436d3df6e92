//! Keeps the tables that WAL senders read in their tablespace, like PostgreSQL's own catalogs.
//!
//! Under a historic snapshot PostgreSQL looks for such a table's present file in its former tablespace.

use super::{guard, is_own_relation, is_own_schema};
use crate::mesh::worker;
use crate::pg::tree::{Node, Tree, Typed};
use crate::pg::{self, OpenRelation, Scan};
use crate::session::statement::{stack, temporary};
use pgrx::pg_sys::{self, AlterTableType, InvalidOid, ObjectType, Oid};
use pgrx::{PgSqlErrorCode, pg_guard};
use std::ffi::CString;

type MoveAll<'a> = Typed<'a, pg_sys::AlterTableMoveAllStmt>;

/// Returns whether it has dealt with the statement in PostgreSQL's place.
#[pg_guard]
pub extern "C-unwind" fn intercept_statement(statement: Tree) -> bool {
    match statement.node() {
        Node::MoveAll(all) => is_own_schema(worker::own_schema()) && move_all(all),
        Node::AlterTable(alter) => {
            let moves = alter
                .cmds()
                .commands()
                .any(|it| it.subtype == AlterTableType::AT_SetTableSpace);
            moves
                && statement
                    .targets()
                    .into_iter()
                    .filter_map(temporary::find_relation)
                    .any(stays_in_place)
        }
        _ => false,
    }
}

fn stays_in_place(relation: Oid) -> bool {
    if !is_own_relation(relation) {
        return false;
    }
    let table = OpenRelation::any(relation, pg_sys::AccessShareLock);
    // A release before 0.3.0 may have let it move.
    let may_return = table.class().reltablespace != InvalidOid && guard::is_deliberate();
    let stays = table.is_user_catalog() && !may_return;
    if stays {
        pgrx::warning!(
            "skipping {}: replication needs it in its tablespace",
            String::from_utf8_lossy(&table.quoted_name())
        );
    }
    stays
}

/// PostgreSQL's `ALL IN TABLESPACE` would include our tables, which an ordinary role may not even move. So each relation gets a
/// statement of its own. Returns false for a statement that PostgreSQL refuses or ignores.
fn move_all(all: MoveAll) -> bool {
    // SAFETY: catalog lookups by the statement's names.
    let [from, to] = [all.orig_tablespacename, all.new_tablespacename]
        .map(|name| unsafe { pg_sys::get_tablespace_oid(name, false) });
    let (keyword, kinds): (&[u8], &[u8]) = match all.objtype {
        _ if from == to || [from, to].contains(&pg_sys::GLOBALTABLESPACE_OID) => return false,
        ObjectType::OBJECT_TABLE => (b"ALTER TABLE ", b"rp"),
        ObjectType::OBJECT_INDEX => (b"ALTER INDEX ", b"iI"),
        _ => return false,
    };
    stack::close_innermost();
    // SAFETY: only reads the name.
    let target = unsafe { pg::copy_bytes(pg_sys::quote_identifier(all.new_tablespacename)) };
    for (relation, name) in relations_in(from, kinds, all) {
        // A failure of the next statement releases the lock.
        if all.nowait && !pg::try_lock_relation(relation, pg_sys::AccessExclusiveLock) {
            let name = String::from_utf8_lossy(&name);
            pgrx::ereport!(
                ERROR,
                PgSqlErrorCode::ERRCODE_OBJECT_IN_USE,
                format!("aborting because lock on relation {name} is not available")
            );
        }
        let text = CString::new([keyword, &name, b" SET TABLESPACE ", &target].concat())
            .unwrap_or_default();
        // SAFETY: after an error the rollback ends the connection.
        unsafe {
            pg_sys::SPI_connect();
            pg_sys::SPI_execute(text.as_ptr(), false, 0);
            pg_sys::SPI_finish();
        }
    }
    true
}

/// Lists the relations in a tablespace, with their quoted names. Ours never leave the database's tablespace this way,
/// but they do leave others, so that those can be dropped.
fn relations_in(tablespace: Oid, kinds: &[u8], all: MoveAll) -> Vec<(Oid, Vec<u8>)> {
    // SAFETY: the result is a list of OIDs. Copies a variable of this process.
    let (owners, is_default): (Vec<Oid>, _) = unsafe {
        (
            pg::list_oids(pg_sys::roleSpecsToIds(all.roles)).collect(),
            tablespace == pg_sys::MyDatabaseTableSpace,
        )
    };
    let classes = OpenRelation::table(pg_sys::RelationRelationId, pg_sys::AccessShareLock);
    let (mut scan, mut found) = (Scan::all(&classes), Vec::new());
    while let Some(row) = scan.next_row() {
        // SAFETY: a row of pg_class.
        let class = unsafe {
            &*pg_sys::GETSTRUCT!(row.tuple())
                .get()
                .cast::<pg_sys::FormData_pg_class>()
        };
        let schema = class.relnamespace;
        let is_system = class.oid.to_u32() < pg_sys::FirstNormalObjectId && is_default
            || schema == pg_sys::PG_TOAST_NAMESPACE.into()
            || class.relpersistence as u8 == pg_sys::RELPERSISTENCE_TEMP
            || is_own_schema(schema) && (is_default || !pg::runs_as_superuser());
        if class.reltablespace == (if is_default { InvalidOid } else { tablespace })
            && kinds.contains(&(class.relkind as u8))
            && (owners.is_empty() || owners.contains(&class.relowner))
            && !is_system
        {
            // SAFETY: a catalog lookup, whose result is null or a string.
            let name = unsafe {
                pg::copy_bytes(pg_sys::quote_qualified_identifier(
                    pg_sys::get_namespace_name(schema),
                    class.relname.data.as_ptr(),
                ))
            };
            found.push((class.oid, name));
        }
    }
    found
}
