//! What the tasks of schema changes share.

/// The indexes of other nodes, for people.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IndexWork {
    /// Why some can't be created here.
    pub problems: Vec<String>,
    /// How far one is.
    pub progress: Vec<String>,
}
