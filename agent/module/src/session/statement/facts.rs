//! The facts of a statement that the SQL functions need. `functions/statement/module.sql` lists the facts.

use super::event_triggers;
use super::parser::Token;
use crate::pg;
use crate::pg::tree::{Node, RelationName, Tree, Typed};
use pgrx::pg_sys::{self, AlterTableType, ConstrType, NodeTag, ObjectType};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CStr, c_void};

/// Lists of strings in the database's encoding. A flag is an empty list.
#[derive(Default)]
pub struct Facts(BTreeMap<&'static str, Vec<Vec<u8>>>);

impl Facts {
    pub fn of(statements: &[Tree], tokens: &[Token]) -> Facts {
        let mut facts = Facts::default();
        facts.add_words(tokens);
        for &statement in statements {
            for target in statement.targets() {
                facts.add("relations", target.quoted());
            }
            for name in event_triggers::named_by(statement) {
                facts.add_name("event_triggers", Some(name));
            }
            if let Some((partition, _)) = statement.computed_bound() {
                facts.add("computed_bound", partition.quoted());
            }
            facts.add_statement(statement);
        }
        facts
    }

    /// The text of `USING` for each retyped column, or an empty one.
    pub fn add_conversions(&mut self, statement: Tree, text: &[u8], tokens: &[Token]) {
        let Node::AlterTable(alter) = statement.node() else {
            return;
        };
        let mut depth = 0;
        let clauses = tokens.split(|token| {
            let sign = &text[token.span.clone()];
            depth +=
                i32::from(matches!(sign, b"(" | b"[")) - i32::from(matches!(sign, b")" | b"]"));
            depth == 0 && matches!(sign, b"," | b";")
        });
        for (command, clause) in alter.cmds().commands().zip(clauses) {
            if command.subtype == AlterTableType::AT_AlterColumnType {
                let first = clause.iter().skip_while(|token| !token.is("using")).nth(1);
                let span = first
                    .zip(clause.last())
                    .map(|(first, last)| first.span.start..last.span.end);
                self.add("conversions", text[span.unwrap_or_default()].to_vec());
            }
        }
    }

    pub fn add(&mut self, fact: &'static str, value: Vec<u8>) {
        self.0.entry(fact).or_default().push(value);
    }

    pub fn flag(&mut self, fact: &'static str, holds: bool) {
        if holds {
            self.0.entry(fact).or_default();
        }
    }

    /// A JSON object of arrays.
    pub fn to_json(&self) -> Vec<u8> {
        let member = |(fact, values): (&&str, &Vec<Vec<u8>>)| {
            let values: Vec<_> = values.iter().map(|value| json_string(value)).collect();
            let name = json_string(fact.as_bytes());
            [&name, &b":["[..], &values.join(&b','), b"]"].concat()
        };
        let members: Vec<_> = self.0.iter().map(member).collect();
        [b"{", &members.join(&b',')[..], b"}"].concat()
    }

    fn add_name(&mut self, fact: &'static str, name: Option<&CStr>) {
        if let Some(name) = name {
            self.add(fact, name.to_bytes().to_vec());
        }
    }

    fn add_words(&mut self, tokens: &[Token]) {
        let names: BTreeSet<&[u8]> = tokens.iter().filter_map(Token::name).collect();
        for name in names {
            self.add("names", name.to_vec());
        }
        let has = |first, second| {
            let mut pairs = tokens.windows(2);
            pairs.any(|pair| pair[0].is(first) && pair[1].is(second))
        };
        self.flag("or_replace", has("or", "replace"));
        self.flag("conditional", has("if", "exists") || has("if", "not"));
    }

    fn add_statement(&mut self, statement: Tree) {
        let is_large = |kind| kind == ObjectType::OBJECT_LARGEOBJECT;
        match statement.node() {
            Node::AlterTable(alter) => self.add_commands(alter),
            Node::AlterSequence(alter) => self.add_sequence_options(alter.options()),
            Node::AlterDomain(alter) => {
                self.add_name("defines", alter.typeName().last_name());
            }
            Node::AlterEnum(alter) if !alter.oldVal.is_null() => {
                self.add_name("old_name", alter.oldVal());
                self.add_name("new_name", alter.newVal());
            }
            Node::AlterExtension(alter) => {
                self.flag("installs", true);
                self.add_extension_options(alter.options());
            }
            Node::CreateExtension(create) => {
                self.flag("installs", true);
                self.add_extension_options(create.options());
            }
            Node::AlterOwner(alter) => {
                self.flag("sets_owner", true);
                self.flag("large_object", is_large(alter.objectType));
            }
            Node::Comment(comment) => self.flag("large_object", is_large(comment.objtype)),
            Node::Grant(grant) => self.flag("large_object", is_large(grant.objtype)),
            Node::SecurityLabel(label) => self.flag("large_object", is_large(label.objtype)),
            Node::CreateIndex(index) => {
                self.flag("concurrently", index.concurrent);
                self.add_name("defines", index.idxname());
            }
            Node::CreateTable(create) => self.add_models(create),
            Node::CreateTableAs(create) => self.flag(
                "no_data",
                matches!(create.target().node(), Node::Into(into) if into.skipData),
            ),
            Node::Drop(drop) => self.add_drop(drop),
            Node::Rename(rename) => {
                self.add_move(rename.renameType, rename.relation(), rename.subname());
                self.add_name("new_name", rename.newname());
                self.add_name("defines", rename.newname());
            }
            Node::SetSchema(alter) => {
                self.add_move(alter.objectType, alter.relation(), None);
            }
            _ => {}
        }
    }

    fn add_move(&mut self, kind: ObjectType::Type, relation: Tree, part: Option<&CStr>) {
        let moves_tables = matches!(kind, ObjectType::OBJECT_TABLE | ObjectType::OBJECT_SCHEMA);
        self.flag("renames", true);
        self.flag("renames_tables", moves_tables);
        let relation = relation.relation_name().map(|it| it.name);
        self.add_name("old_name", part.or(relation));
    }

    fn add_drop(&mut self, drop: Typed<pg_sys::DropStmt>) {
        self.flag("concurrently", drop.concurrent);
        let cascades = drop.behavior == pg_sys::DropBehavior::DROP_CASCADE;
        self.flag("cascade", cascades);
        for object in drop.objects().items() {
            self.add_name("removes", object.last_name());
        }
    }

    fn add_models(&mut self, create: Typed<pg_sys::CreateStmt>) {
        for element in create.tableElts().nodes() {
            if let Node::Like(like) = element
                && let Some(model) = like.relation().relation_name().map(RelationName::quoted)
            {
                if like.options != 0 {
                    self.add("like_including", model.clone());
                }
                self.add("like", model);
            }
        }
    }

    fn add_extension_options(&mut self, options: Tree) {
        for (name, _) in options.options() {
            self.flag("version", name == b"new_version");
            self.flag("cascade", name == b"cascade");
        }
    }

    fn add_commands(&mut self, alter: Typed<pg_sys::AlterTableStmt>) {
        use AlterTableType as Kind;
        for command in alter.cmds().commands() {
            match (command.subtype, command.def().node()) {
                (Kind::AT_AddColumn, Node::Column(column)) => self.add_column(column),
                (Kind::AT_AddConstraint, Node::Constraint(added)) => self.add_constraint(added),
                (Kind::AT_AlterColumnType, Node::Column(column)) => {
                    self.add_name("retyped", command.name());
                    self.add_new_type(column.typeName(), command.name());
                    // SAFETY: the expression is part of the tree.
                    unsafe { add_calls(column.raw_default, (&raw mut *self).cast()) };
                }
                (Kind::AT_SetIdentity, Node::List(options)) => {
                    self.add_name("identity", command.name());
                    self.add_sequence_options(options.tree());
                }
                (Kind::AT_AttachPartition, Node::Partition(attached)) => {
                    self.add_partition("attaches", "defines", attached.name())
                }
                (
                    Kind::AT_DetachPartition | Kind::AT_DetachPartitionFinalize,
                    Node::Partition(detached),
                ) => {
                    self.flag(
                        "finalizes",
                        command.subtype == Kind::AT_DetachPartitionFinalize,
                    );
                    self.flag("concurrently", detached.concurrent);
                    self.add_partition("detaches", "removes", detached.name());
                }
                (Kind::AT_DropConstraint, _) => self.add_name("removes", command.name()),
                (Kind::AT_ValidateConstraint, _) => self.add_name("validates", command.name()),
                (Kind::AT_ChangeOwner, _) => self.flag("sets_owner", true),
                (Kind::AT_SetLogged, _) => self.flag("sets_logged", true),
                _ => {}
            }
        }
    }

    fn add_partition(
        &mut self,
        quoted_fact: &'static str,
        name_fact: &'static str,
        partition: Tree,
    ) {
        if let Some(partition) = partition.relation_name() {
            self.add(quoted_fact, partition.quoted());
            self.add_name(name_fact, Some(partition.name));
        }
    }

    fn add_column(&mut self, column: Typed<pg_sys::ColumnDef>) {
        self.add_name("added", column.colname());
        for constraint in column.constraints().nodes() {
            if let Node::Constraint(constraint) = constraint {
                self.add_constraint(constraint);
                if constraint.contype == ConstrType::CONSTR_PRIMARY {
                    self.add_name("primary_key", column.colname());
                }
            }
        }
    }

    fn add_constraint(&mut self, constraint: Typed<pg_sys::Constraint>) {
        self.flag("using_index", !constraint.indexname.is_null());
        self.add_name("defines", constraint.conname());
        if constraint.contype == ConstrType::CONSTR_PRIMARY {
            self.flag("primary_key", true);
            for column in constraint.keys().strings() {
                self.add_name("primary_key", Some(column));
            }
        }
    }

    fn add_new_type(&mut self, new: Tree, column: Option<&CStr>) {
        let column = column.or(Some(c""));
        match new.last_name().map(CStr::to_bytes) {
            Some(b"int2" | b"int4") => self.add_name("to_integer", column),
            Some(b"int8") => self.add_name("to_bigint", column),
            _ => {}
        }
    }

    fn add_sequence_options(&mut self, options: Tree) {
        for (name, option) in options.options() {
            match name {
                b"as" => self.add_new_type(option.arg(), None),
                b"minvalue" | b"maxvalue" => self.flag("limits", true),
                b"start" | b"restart" if !option.arg.is_null() => {
                    // SAFETY: the function only reads the option, and returns a string.
                    self.add_name("starts", unsafe {
                        pg::optional_str(pg_sys::defGetString(option.tree().as_ptr().cast()))
                    });
                }
                _ => {}
            }
        }
    }
}

type Walker = unsafe extern "C-unwind" fn(*mut pg_sys::Node, *mut c_void) -> bool;

// pgrx declares it differently for each version.
unsafe extern "C-unwind" {
    #[cfg_attr(not(feature = "pg15"), link_name = "raw_expression_tree_walker_impl")]
    fn raw_expression_tree_walker(
        node: *mut pg_sys::Node,
        walk: Walker,
        facts: *mut c_void,
    ) -> bool;
}

/// Adds the functions that an expression calls to `facts`.
///
/// # Safety
///
/// The node must be null or part of a parse tree, and nothing else may use the facts meanwhile.
#[pgrx::pg_guard]
unsafe extern "C-unwind" fn add_calls(node: *mut pg_sys::Node, facts: *mut c_void) -> bool {
    // SAFETY: the caller's promise.
    unsafe {
        let found = &mut *facts.cast::<Facts>();
        match Tree::new(node).node() {
            _ if node.is_null() => return false,
            Node::Call(call) => found.add_name("calls", call.funcname().last_name()),
            _ => found.flag("reads_state", (*node).type_ == NodeTag::T_SQLValueFunction),
        }
        pg_sys::ffi::pg_guard_ffi_boundary(|| raw_expression_tree_walker(node, add_calls, facts))
    }
}

/// In all server encodings the bytes of ASCII stand for themselves.
fn json_string(value: &[u8]) -> Vec<u8> {
    let mut quoted = vec![b'"'];
    for byte in value {
        match byte {
            b'"' | b'\\' | 0..0x20 => quoted.extend(format!("\\u{byte:04x}").bytes()),
            _ => quoted.push(*byte),
        }
    }
    quoted.push(b'"');
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_strings_in_json() {
        let mut facts = Facts::default();
        facts.add("added", b"a\"],\"cascade\":[\\\n\xe4".to_vec());
        facts.add("added", b"b".to_vec());
        facts.flag("renames", true);
        facts.flag("cascade", false);
        let wanted = b"{\"added\":[\"a\\u0022],\\u0022cascade\\u0022:[\\u005c\\u000a\xe4\",\"b\"],\"renames\":[]}";
        assert_eq!(facts.to_json(), wanted);
    }
}
