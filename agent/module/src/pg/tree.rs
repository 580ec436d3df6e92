//! Reads raw parse trees.

#![expect(
    non_snake_case,
    reason = "methods have the names of PostgreSQL's fields"
)]

use pgrx::pg_sys::{self, NodeTag, ObjectType};
use std::ffi::CStr;
use std::marker::PhantomData;
use std::ops::Deref;

/// A node of any kind, a list of nodes, or nothing.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub struct Tree<'a>(*mut pg_sys::Node, PhantomData<&'a ()>);

/// A node of a known type. Its methods follow the pointers in the fields of the same names.
pub struct Typed<'a, T>(*mut T, PhantomData<&'a T>);

impl<T> Copy for Typed<'_, T> {}

impl<T> Clone for Typed<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

macro_rules! nodes {
    ($($variant:ident($structure:ident) = $tag:ident
       $(, nodes($($node:ident),*))? $(, strings($($string:ident),*))?;)*) => {
        /// A node of a kind that the module reads.
        #[derive(Clone, Copy)]
        pub enum Node<'a> {
            $($variant(Typed<'a, pg_sys::$structure>),)*
            Other,
        }

        impl<'a> Tree<'a> {
            pub fn node(self) -> Node<'a> {
                match self.tag() {
                    $(NodeTag::$tag => Node::$variant(Typed(self.0.cast(), PhantomData)),)*
                    _ => Node::Other,
                }
            }
        }

        $(impl<'a> Typed<'a, pg_sys::$structure> {
            $($(pub fn $node(self) -> Tree<'a> {
                Tree(self.$node.cast(), PhantomData)
            })*)?
            $($(pub fn $string(self) -> Option<&'a CStr> {
                // SAFETY: a string of the tree.
                unsafe { super::optional_str(self.$string) }
            })*)?
        })*
    };
}

nodes! {
    AlterDefaultPrivileges(AlterDefaultPrivilegesStmt) = T_AlterDefaultPrivilegesStmt, nodes(options, action);
    AlterDomain(AlterDomainStmt) = T_AlterDomainStmt, nodes(typeName);
    AlterEnum(AlterEnumStmt) = T_AlterEnumStmt, strings(oldVal, newVal);
    AlterEventTrigger(AlterEventTrigStmt) = T_AlterEventTrigStmt, strings(trigname);
    AlterExtension(AlterExtensionStmt) = T_AlterExtensionStmt, nodes(options);
    AlterFunction(AlterFunctionStmt) = T_AlterFunctionStmt, nodes(actions);
    AlterOwner(AlterOwnerStmt) = T_AlterOwnerStmt, nodes(object, newowner);
    AlterPolicy(AlterPolicyStmt) = T_AlterPolicyStmt, nodes(roles);
    AlterSequence(AlterSeqStmt) = T_AlterSeqStmt, nodes(sequence, options);
    AlterTable(AlterTableStmt) = T_AlterTableStmt, nodes(relation, cmds);
    AlterUserMapping(AlterUserMappingStmt) = T_AlterUserMappingStmt, nodes(user);
    Bound(PartitionBoundSpec) = T_PartitionBoundSpec, nodes(listdatums, lowerdatums, upperdatums);
    Call(FuncCall) = T_FuncCall, nodes(funcname);
    Column(ColumnDef) = T_ColumnDef, nodes(typeName, constraints), strings(colname);
    Command(AlterTableCmd) = T_AlterTableCmd, nodes(def, newowner), strings(name);
    Comment(CommentStmt) = T_CommentStmt, nodes(object);
    Constraint(Constraint) = T_Constraint, nodes(keys, pktable), strings(conname);
    CreateEventTrigger(CreateEventTrigStmt) = T_CreateEventTrigStmt, strings(trigname);
    CreateExtension(CreateExtensionStmt) = T_CreateExtensionStmt, nodes(options), strings(extname);
    CreateFunction(CreateFunctionStmt) = T_CreateFunctionStmt, nodes(options);
    CreateIndex(IndexStmt) = T_IndexStmt, nodes(relation), strings(idxname);
    CreatePolicy(CreatePolicyStmt) = T_CreatePolicyStmt, nodes(roles);
    CreateSchema(CreateSchemaStmt) = T_CreateSchemaStmt, nodes(authrole, schemaElts), strings(schemaname);
    CreateSequence(CreateSeqStmt) = T_CreateSeqStmt, nodes(sequence);
    CreateTable(CreateStmt) = T_CreateStmt, nodes(relation, tableElts, partbound, inhRelations);
    CreateTableAs(CreateTableAsStmt) = T_CreateTableAsStmt;
    CreateTrigger(CreateTrigStmt) = T_CreateTrigStmt, nodes(relation);
    CreateUserMapping(CreateUserMappingStmt) = T_CreateUserMappingStmt, nodes(user);
    CreateView(ViewStmt) = T_ViewStmt, nodes(view);
    DeclareCursor(DeclareCursorStmt) = T_DeclareCursorStmt;
    Drop(DropStmt) = T_DropStmt, nodes(objects);
    DropOwned(DropOwnedStmt) = T_DropOwnedStmt, nodes(roles);
    DropUserMapping(DropUserMappingStmt) = T_DropUserMappingStmt, nodes(user);
    Explain(ExplainStmt) = T_ExplainStmt, nodes(query, options);
    Grant(GrantStmt) = T_GrantStmt, nodes(objects, grantees, grantor);
    Insert(InsertStmt) = T_InsertStmt, nodes(relation);
    Into(IntoClause) = T_IntoClause, nodes(rel);
    Like(TableLikeClause) = T_TableLikeClause, nodes(relation);
    List(List) = T_List;
    Lock(LockStmt) = T_LockStmt, nodes(relations);
    MoveAll(AlterTableMoveAllStmt) = T_AlterTableMoveAllStmt, nodes(roles);
    Notify(NotifyStmt) = T_NotifyStmt, strings(conditionname, payload);
    Option(DefElem) = T_DefElem, nodes(arg), strings(defname);
    Partition(PartitionCmd) = T_PartitionCmd, nodes(name, bound);
    Query(Query) = T_Query, nodes(utilityStmt);
    Raw(RawStmt) = T_RawStmt, nodes(stmt);
    Relation(RangeVar) = T_RangeVar, strings(schemaname, relname);
    Rename(RenameStmt) = T_RenameStmt, nodes(relation, object), strings(subname, newname);
    Role(RoleSpec) = T_RoleSpec;
    SecurityLabel(SecLabelStmt) = T_SecLabelStmt;
    Set(VariableSetStmt) = T_VariableSetStmt, strings(name);
    SetConstraints(ConstraintsSetStmt) = T_ConstraintsSetStmt;
    SetSchema(AlterObjectSchemaStmt) = T_AlterObjectSchemaStmt, nodes(relation);
    Signature(ObjectWithArgs) = T_ObjectWithArgs, nodes(objname);
    String(String) = T_String, strings(sval);
    Transaction(TransactionStmt) = T_TransactionStmt;
    Truncate(TruncateStmt) = T_TruncateStmt, nodes(relations);
    Type(TypeName) = T_TypeName, nodes(names);
    Vacuum(VacuumStmt) = T_VacuumStmt, nodes(options);
}

impl<'a, T> Typed<'a, T> {
    pub fn tree(self) -> Tree<'a> {
        Tree(self.0.cast(), PhantomData)
    }

    /// # Safety
    ///
    /// Nothing else may use the node meanwhile, and the tree must stay valid.
    pub unsafe fn edit(self) -> &'a mut T {
        // SAFETY: the caller's promise.
        unsafe { &mut *self.0 }
    }
}

impl Typed<'_, pg_sys::AlterTableStmt> {
    /// The mode in which it locks its table.
    pub fn lock_mode(self) -> u32 {
        // SAFETY: the function only reads the commands.
        unsafe { pg_sys::AlterTableGetLockLevel(self.cmds) }.cast_unsigned()
    }
}

impl<'a> Typed<'a, pg_sys::CreateTableAsStmt> {
    /// The field `into`.
    pub fn target(self) -> Tree<'a> {
        Tree(self.into.cast(), PhantomData)
    }
}

impl<T> Deref for Typed<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: the tag has named this type.
        unsafe { &*self.0 }
    }
}

/// The name of a relation as a statement has it.
#[derive(Clone, Copy)]
pub struct RelationName<'a> {
    pub schema: Option<&'a CStr>,
    pub name: &'a CStr,
}

impl RelationName<'_> {
    /// Looks it up as the current role, without a lock. The invalid OID if there is none.
    pub fn find(self) -> pg_sys::Oid {
        let schema = self.schema.map_or(std::ptr::null(), CStr::as_ptr);
        // SAFETY: the lookup only reads both strings.
        unsafe {
            let name = pg_sys::makeRangeVar(schema.cast_mut(), self.name.as_ptr().cast_mut(), -1);
            pg_sys::RangeVarGetRelidExtended(
                name,
                0,
                pg_sys::RVROption::RVR_MISSING_OK,
                None,
                std::ptr::null_mut(),
            )
        }
    }

    /// As `to_regclass()` reads it.
    pub fn quoted(self) -> Vec<u8> {
        let schema = self.schema.map_or(std::ptr::null(), CStr::as_ptr);
        // SAFETY: the function only reads both strings, and allows for a missing schema.
        unsafe {
            super::copy_bytes(pg_sys::quote_qualified_identifier(
                schema,
                self.name.as_ptr(),
            ))
        }
    }
}

impl<'a> Tree<'a> {
    /// # Safety
    ///
    /// The pointer must be null, or lead to a node of a parse tree that outlives the result.
    pub unsafe fn new<T>(node: *mut T) -> Tree<'a> {
        Tree(node.cast(), PhantomData)
    }

    pub fn as_ptr(self) -> *mut pg_sys::Node {
        self.0
    }

    /// `T_Invalid` for nothing.
    pub fn tag(self) -> NodeTag {
        // SAFETY: a node begins with its tag.
        unsafe { self.0.as_ref() }.map_or(NodeTag::T_Invalid, |node| node.type_)
    }

    /// The elements of a list; none for any other node.
    pub fn items(self) -> impl Iterator<Item = Tree<'a>> {
        let is_list = self.tag() == NodeTag::T_List;
        // SAFETY: a list with this tag holds nodes.
        unsafe {
            let cells = if is_list {
                super::list_cells(self.0.cast())
            } else {
                &[]
            };
            cells.iter().map(|cell| Tree::new(cell.ptr_value))
        }
    }

    pub fn nodes(self) -> impl Iterator<Item = Node<'a>> {
        self.items().map(Tree::node)
    }

    pub fn string(self) -> Option<&'a CStr> {
        match self.node() {
            Node::String(string) => string.sval(),
            _ => None,
        }
    }

    /// The strings of a list, such as the parts of a qualified name.
    pub fn strings(self) -> impl Iterator<Item = &'a CStr> {
        self.items().filter_map(Tree::string)
    }

    /// The last part of a qualified name, or of a type's name.
    pub fn last_name(self) -> Option<&'a CStr> {
        match self.node() {
            Node::Type(name) => name.names().strings().last(),
            _ => self.strings().last(),
        }
    }

    /// The options of a list, with their names.
    pub fn options(self) -> impl Iterator<Item = (&'a [u8], Typed<'a, pg_sys::DefElem>)> {
        self.nodes().filter_map(|node| match node {
            Node::Option(option) => Some((option.defname()?.to_bytes(), option)),
            _ => None,
        })
    }

    /// The subcommands in the list of an `ALTER TABLE`.
    pub fn commands(self) -> impl Iterator<Item = Typed<'a, pg_sys::AlterTableCmd>> {
        self.nodes().filter_map(|node| match node {
            Node::Command(command) => Some(command),
            _ => None,
        })
    }

    /// Reads a `RangeVar`, or a list with the parts of a name.
    pub fn relation_name(self) -> Option<RelationName<'a>> {
        let (name, schema) = match self.node() {
            Node::Relation(relation) => (relation.relname()?, relation.schemaname()),
            _ => {
                let mut parts: Vec<_> = self.strings().collect();
                (parts.pop()?, parts.pop())
            }
        };
        Some(RelationName { schema, name })
    }

    /// The existing relations that a statement alters, indexes, drops, inserts into or grants rights on.
    pub fn targets(self) -> Vec<RelationName<'a>> {
        let named = match self.node() {
            Node::AlterTable(alter) => vec![alter.relation()],
            Node::AlterSequence(alter) => vec![alter.sequence()],
            Node::CreateIndex(index) => vec![index.relation()],
            Node::Insert(insert) => vec![insert.relation()],
            Node::Rename(rename) => vec![rename.relation()],
            Node::SetSchema(alter) => vec![alter.relation()],
            Node::Drop(drop) if is_relation(drop.removeType) => drop.objects().items().collect(),
            Node::Grant(grant) if is_relation(grant.objtype) => grant.objects().items().collect(),
            _ => Vec::new(),
        };
        named.into_iter().filter_map(Tree::relation_name).collect()
    }

    /// The relation that a statement creates.
    pub fn created(self) -> Option<Typed<'a, pg_sys::RangeVar>> {
        match self.node() {
            Node::CreateTable(create) => create.relation().created(),
            Node::CreateTableAs(create) => create.target().created(),
            Node::Into(into) => into.rel().created(),
            Node::CreateSequence(create) => create.sequence().created(),
            Node::CreateView(create) => create.view().created(),
            Node::Relation(relation) => Some(relation),
            _ => None,
        }
    }

    /// The partition that a statement creates or attaches, and the location of its bound, if that has an expression.
    pub fn computed_bound(self) -> Option<(RelationName<'a>, i32)> {
        let (partition, bound) = match self.node() {
            Node::CreateTable(create) => (create.relation(), create.partbound()),
            Node::AlterTable(alter) => match alter.cmds().commands().next()?.def().node() {
                Node::Partition(attached) => (attached.name(), attached.bound()),
                _ => return None,
            },
            _ => return None,
        };
        let Node::Bound(bound) = bound.node() else {
            return None;
        };
        let lists = [bound.listdatums(), bound.lowerdatums(), bound.upperdatums()];
        // MINVALUE and MAXVALUE are read as columns.
        let is_computed =
            |value: Tree| !matches!(value.tag(), NodeTag::T_A_Const | NodeTag::T_ColumnRef);
        let mut values = lists.into_iter().flat_map(Tree::items);
        values
            .any(is_computed)
            .then_some((partition.relation_name()?, bound.location))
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
