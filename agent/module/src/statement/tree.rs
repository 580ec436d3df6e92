//! Reads raw parse trees.
//!
//! All pointers here must be null or lead into a parse tree that outlives the result.

use crate::pg::bytes;
use pgrx::pg_sys::{self, NodeTag, ObjectType};
use std::ffi::{CStr, c_char};
use std::ptr::null;

macro_rules! nodes {
    ($($variant:ident($structure:ident) = $tag:ident,)*) => {
        /// A node of a kind that the module looks into.
        pub enum Node<'a> {
            $($variant(&'a mut pg_sys::$structure),)*
            Other,
        }

        pub unsafe fn node<'a, T>(pointer: *mut T) -> Node<'a> {
            // SAFETY: a node begins with its tag, which names its type.
            unsafe {
                match pointer.cast::<pg_sys::Node>().as_ref().map(|node| node.type_) {
                    $(Some(NodeTag::$tag) => Node::$variant(&mut *pointer.cast()),)*
                    _ => Node::Other,
                }
            }
        }
    };
}

nodes! {
    AlterDefaultPrivileges(AlterDefaultPrivilegesStmt) = T_AlterDefaultPrivilegesStmt,
    AlterDomain(AlterDomainStmt) = T_AlterDomainStmt,
    AlterEnum(AlterEnumStmt) = T_AlterEnumStmt,
    AlterEventTrigger(AlterEventTrigStmt) = T_AlterEventTrigStmt,
    AlterExtension(AlterExtensionStmt) = T_AlterExtensionStmt,
    AlterFunction(AlterFunctionStmt) = T_AlterFunctionStmt,
    AlterOwner(AlterOwnerStmt) = T_AlterOwnerStmt,
    AlterPolicy(AlterPolicyStmt) = T_AlterPolicyStmt,
    AlterSequence(AlterSeqStmt) = T_AlterSeqStmt,
    AlterTable(AlterTableStmt) = T_AlterTableStmt,
    AlterUserMapping(AlterUserMappingStmt) = T_AlterUserMappingStmt,
    Call(FuncCall) = T_FuncCall,
    Column(ColumnDef) = T_ColumnDef,
    Command(AlterTableCmd) = T_AlterTableCmd,
    Comment(CommentStmt) = T_CommentStmt,
    Constraint(Constraint) = T_Constraint,
    CreateEventTrigger(CreateEventTrigStmt) = T_CreateEventTrigStmt,
    CreateExtension(CreateExtensionStmt) = T_CreateExtensionStmt,
    CreateFunction(CreateFunctionStmt) = T_CreateFunctionStmt,
    CreateIndex(IndexStmt) = T_IndexStmt,
    CreatePolicy(CreatePolicyStmt) = T_CreatePolicyStmt,
    CreateSchema(CreateSchemaStmt) = T_CreateSchemaStmt,
    CreateSequence(CreateSeqStmt) = T_CreateSeqStmt,
    CreateTable(CreateStmt) = T_CreateStmt,
    CreateTableAs(CreateTableAsStmt) = T_CreateTableAsStmt,
    CreateUserMapping(CreateUserMappingStmt) = T_CreateUserMappingStmt,
    CreateView(ViewStmt) = T_ViewStmt,
    Drop(DropStmt) = T_DropStmt,
    DropOwned(DropOwnedStmt) = T_DropOwnedStmt,
    DropUserMapping(DropUserMappingStmt) = T_DropUserMappingStmt,
    Explain(ExplainStmt) = T_ExplainStmt,
    Grant(GrantStmt) = T_GrantStmt,
    Insert(InsertStmt) = T_InsertStmt,
    Like(TableLikeClause) = T_TableLikeClause,
    List(List) = T_List,
    MoveAll(AlterTableMoveAllStmt) = T_AlterTableMoveAllStmt,
    Option(DefElem) = T_DefElem,
    Partition(PartitionCmd) = T_PartitionCmd,
    Query(Query) = T_Query,
    Raw(RawStmt) = T_RawStmt,
    Relation(RangeVar) = T_RangeVar,
    Rename(RenameStmt) = T_RenameStmt,
    Role(RoleSpec) = T_RoleSpec,
    SecurityLabel(SecLabelStmt) = T_SecLabelStmt,
    Set(VariableSetStmt) = T_VariableSetStmt,
    SetSchema(AlterObjectSchemaStmt) = T_AlterObjectSchemaStmt,
    String(String) = T_String,
    Type(TypeName) = T_TypeName,
}

/// The name of a relation as a statement has it.
#[derive(Clone, Copy)]
pub struct RelationName {
    /// Null if the name is not qualified.
    pub schema: *const c_char,
    pub name: *const c_char,
}

impl RelationName {
    pub fn of(relation: &pg_sys::RangeVar) -> RelationName {
        RelationName {
            schema: relation.schemaname,
            name: relation.relname,
        }
    }

    /// As `to_regclass()` reads it.
    pub fn quoted(self) -> Vec<u8> {
        // SAFETY: both are strings of the tree.
        unsafe { bytes(pg_sys::quote_qualified_identifier(self.schema, self.name)) }
    }
}

pub unsafe fn pointers(list: *mut pg_sys::List) -> Vec<*mut pg_sys::Node> {
    // SAFETY: a list of nodes has `length` cells.
    unsafe {
        let cells = list.as_ref().map_or(&[][..], |list| {
            std::slice::from_raw_parts(list.elements, list.length as usize)
        });
        cells.iter().map(|cell| cell.ptr_value.cast()).collect()
    }
}

pub unsafe fn nodes<'a>(list: *mut pg_sys::List) -> impl Iterator<Item = Node<'a>> {
    // SAFETY: the list holds nodes.
    unsafe { pointers(list).into_iter().map(|pointer| node(pointer)) }
}

/// The strings of a list, such as the parts of a qualified name.
pub unsafe fn strings(list: *mut pg_sys::List) -> Vec<*const c_char> {
    // SAFETY: the list holds nodes.
    let nodes = unsafe { nodes(list) };
    let string = |node| match node {
        Node::String(string) => Some(string.sval.cast_const()),
        _ => None,
    };
    nodes.filter_map(string).collect()
}

/// The last part of a qualified name.
pub unsafe fn last_name(list: *mut pg_sys::List) -> *const c_char {
    // SAFETY: the list holds nodes.
    unsafe { strings(list).pop().unwrap_or(null()) }
}

/// The options of a list, with their names.
pub unsafe fn options<'a>(list: *mut pg_sys::List) -> Vec<(&'a [u8], &'a mut pg_sys::DefElem)> {
    // SAFETY: the list holds nodes, and each option has a name.
    unsafe {
        let option = |node| match node {
            Node::Option(option) => Some((CStr::from_ptr(option.defname).to_bytes(), option)),
            _ => None,
        };
        nodes(list).filter_map(option).collect()
    }
}

/// The subcommands of an `ALTER TABLE`.
pub fn commands<'a>(alter: &pg_sys::AlterTableStmt) -> Vec<&'a mut pg_sys::AlterTableCmd> {
    // SAFETY: the list holds nodes.
    let nodes = unsafe { nodes(alter.cmds) };
    let command = |node| match node {
        Node::Command(command) => Some(command),
        _ => None,
    };
    nodes.filter_map(command).collect()
}

/// The existing relations that a statement alters, indexes, drops, inserts into or grants rights on.
pub unsafe fn targets(statement: *mut pg_sys::Node) -> Vec<RelationName> {
    // SAFETY: follows pointers of the tree.
    unsafe {
        let named = match node(statement) {
            Node::AlterTable(alter) => vec![node(alter.relation)],
            Node::AlterSequence(alter) => vec![node(alter.sequence)],
            Node::CreateIndex(index) => vec![node(index.relation)],
            Node::Insert(insert) => vec![node(insert.relation)],
            Node::Rename(rename) => vec![node(rename.relation)],
            Node::SetSchema(alter) => vec![node(alter.relation)],
            Node::Drop(drop) if is_relation(drop.removeType) => nodes(drop.objects).collect(),
            Node::Grant(grant) if is_relation(grant.objtype) => nodes(grant.objects).collect(),
            _ => Vec::new(),
        };
        let name = |node| match node {
            Node::Relation(relation) => Some(RelationName::of(relation)),
            Node::List(parts) => {
                let mut parts = strings(parts);
                let name = parts.pop()?;
                let schema = parts.pop().unwrap_or(null());
                Some(RelationName { schema, name })
            }
            _ => None,
        };
        named.into_iter().filter_map(name).collect()
    }
}

/// The relation that a statement creates.
pub unsafe fn created<'a>(statement: *mut pg_sys::Node) -> Option<&'a pg_sys::RangeVar> {
    // SAFETY: follows pointers of the tree.
    unsafe {
        match node(statement) {
            Node::CreateTable(create) => create.relation.as_ref(),
            Node::CreateTableAs(create) => create.into.as_ref()?.rel.as_ref(),
            Node::CreateSequence(create) => create.sequence.as_ref(),
            Node::CreateView(create) => create.view.as_ref(),
            _ => None,
        }
    }
}

/// The partition that a statement creates or attaches, if its bound has an expression.
pub unsafe fn computed_bound<'a>(
    statement: *mut pg_sys::Node,
) -> Option<(RelationName, &'a pg_sys::PartitionBoundSpec)> {
    // SAFETY: follows pointers of the tree.
    unsafe {
        let (partition, bound) = match node(statement) {
            Node::CreateTable(create) => (create.relation, create.partbound),
            Node::AlterTable(alter) => match node(commands(alter).first()?.def) {
                Node::Partition(attached) => (attached.name, attached.bound),
                _ => return None,
            },
            _ => return None,
        };
        let bound = bound.as_ref()?;
        let lists = [bound.listdatums, bound.lowerdatums, bound.upperdatums];
        let mut values = lists.into_iter().flat_map(|list| pointers(list));
        // MINVALUE and MAXVALUE are read as columns.
        values
            .any(|value| !matches!((*value).type_, NodeTag::T_A_Const | NodeTag::T_ColumnRef))
            .then(|| (RelationName::of(&*partition), bound))
    }
}

fn is_relation(kind: ObjectType::Type) -> bool {
    use ObjectType::*;
    matches!(
        kind,
        OBJECT_TABLE
            | OBJECT_VIEW
            | OBJECT_MATVIEW
            | OBJECT_INDEX
            | OBJECT_SEQUENCE
            | OBJECT_FOREIGN_TABLE
    )
}
