//! The names of nodes, sessions, rows and lock modes.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Identifies a node. A node gets a new number when its database is emptied.
pub type Node = u32;

/// A position in a node's WAL.
pub type Position = u64;

/// A position for each of some nodes.
pub type Positions = BTreeMap<Node, Position>;

/// A reading of this node's monotonic clock, or a duration, in milliseconds.
pub type Millis = u64;

/// A session's process ID on its node.
pub type Session = i32;

/// A pseudo-session that stands for a node's apply workers, and for anything else that only delays a commit's visibility.
pub const STREAMS: Session = 0;

/// Names a request or a reservation among those of its node.
pub type Id = u64;

/// Names a set of locks, identically on all nodes: a table's rows, or things that are locked like rows, such as its unique values.
pub type Table = Vec<u8>;

/// The rows of a table whose keys begin with these values. A lock names one row by its whole key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rows {
    /// The table.
    pub table: Table,
    /// The values of the key's first columns.
    pub key: Vec<Vec<u8>>,
}

impl Rows {
    /// All rows of a table.
    #[must_use]
    pub fn of_table(table: Table) -> Rows {
        Rows {
            table,
            key: Vec::new(),
        }
    }

    /// The scopes that a node can reserve for this row, narrowest first: the value of the key's first column, and the table.
    pub fn scopes(&self) -> impl Iterator<Item = Rows> {
        let lengths = (0..self.key.len().clamp(1, 2)).rev();
        lengths.map(|length| Rows {
            table: self.table.clone(),
            key: self.key[..length].to_vec(),
        })
    }

    /// Is `other` among these rows?
    #[must_use]
    pub fn contains(&self, other: &Rows) -> bool {
        self.table == other.table && other.key.starts_with(&self.key)
    }
}

/// PostgreSQL's modes of row locks, weakest first, and those of table locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mode {
    /// `FOR KEY SHARE`. Other nodes may change the row's author meanwhile, so its request names no author.
    KeyShare,
    /// `FOR SHARE`.
    Share,
    /// `FOR NO KEY UPDATE`, and `UPDATE`.
    NoKeyUpdate,
    /// `FOR UPDATE`, `DELETE`, and an `UPDATE` of a unique value.
    Update,
    /// The removal of a key that other rows may refer to. It conflicts only with the checks of foreign keys, which take `KeyShare`.
    RemoveKey,
    /// The lock of a whole table, from 1 for `ACCESS SHARE` to 8 for `ACCESS EXCLUSIVE`. Each granter takes it in its own server.
    Table(u8),
}

/// For each mode of a table lock, a bit for each mode that it conflicts with. From "Table-Level Locks" in PostgreSQL's manual.
const TABLE_CONFLICTS: [u16; 9] = [0, 0x100, 0x180, 0x1e0, 0x1f0, 0x1d8, 0x1f8, 0x1fc, 0x1fe];

impl Mode {
    /// Must a lock in this mode wait for one in the other?
    #[must_use]
    pub fn conflicts_with(self, other: Mode) -> bool {
        if let (Mode::Table(one), Mode::Table(other)) = (self, other) {
            return TABLE_CONFLICTS[usize::from(one.min(8))] >> other.min(8) & 1 != 0;
        } else if self.max(other) == Mode::RemoveKey {
            return self.min(other) == Mode::KeyShare;
        }
        let weakest = if self.min(other) == Mode::KeyShare {
            Mode::Update
        } else {
            Mode::NoKeyUpdate
        };
        self.max(other) >= weakest
    }
}

/// A session of any node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Process {
    /// Its node.
    pub node: Node,
    /// Its ID there, or [`STREAMS`].
    pub session: Session,
}

/// One of a local session's transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transaction {
    /// The session.
    pub session: Session,
    /// Differs from that of the session's other transactions.
    pub serial: u64,
}

/// Raises each position to that in `other`.
pub(crate) fn merge_positions(positions: &mut Positions, other: &Positions) {
    for (node, position) in other {
        let known = positions.entry(*node).or_default();
        *known = (*known).max(*position);
    }
}

#[cfg(test)]
mod tests {
    use super::Mode;

    #[test]
    fn table_locks_conflict_as_in_the_manual() {
        let manual = [
            ".......X", "......XX", "....XXXX", "...XXXXX", "..XX.XXX", "..XXXXXX", ".XXXXXXX",
            "XXXXXXXX",
        ];
        for (one, line) in (1..).zip(manual) {
            for (other, mark) in (1..).zip(line.chars()) {
                assert_eq!(
                    Mode::Table(one).conflicts_with(Mode::Table(other)),
                    mark == 'X',
                    "{one} {other}"
                );
            }
        }
    }
}
