//! Rows that refer to a row. Agents of 9a1ae08 and e6dc4b3 ask for them before they remove one.

/// Rows of one node that refer to a row by one foreign key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Referrers {
    /// The table that they are in: schema.table, quoted where needed.
    pub table: String,
    /// The foreign key.
    pub constraint: String,
    /// How many, counted up to a thousand.
    pub rows: u64,
    /// The SQL statement that removes the references.
    pub command: String,
}
