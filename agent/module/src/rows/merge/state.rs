//! The commits that have written the parts of a row. Its own commit time doesn't say that: a merge gives it the time of
//! whichever transaction came last. Knows nothing of PostgreSQL.

use crate::mesh::rule::Commit;
use std::collections::BTreeMap;
use std::fmt::{self, Display};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// The transaction that stores the state. Its commit time isn't known yet.
    Own,
    At(Commit),
    /// This commit, or one so old that its transaction ID has been reused.
    AtOrAncient(Commit),
    /// Every node has seen it.
    Settled,
}

/// The increments since a counter was last written as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Added {
    pub first: Version,
    /// A decimal number.
    pub sum: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// The inserts that the row comes from. There are several if they were concurrent.
    pub inserts: Vec<Version>,
    /// The version of the columns that have no entry in `written`.
    base: Version,
    written: BTreeMap<i16, Version>,
    pub added: BTreeMap<i16, Added>,
}

impl State {
    /// The state of a row that one commit has written as a whole.
    pub fn new(version: Version, is_inserted: bool) -> State {
        State {
            inserts: vec![if is_inserted {
                version
            } else {
                Version::Settled
            }],
            base: version,
            written: BTreeMap::new(),
            added: BTreeMap::new(),
        }
    }

    pub fn version_of(&self, column: i16) -> Version {
        self.written.get(&column).copied().unwrap_or(self.base)
    }

    pub fn note_write(&mut self, column: i16) {
        self.written.insert(column, Version::Own);
    }

    /// Reads what [`Display`] has written in the transaction `author`.
    pub fn parse(text: &str, author: Version) -> Option<State> {
        let version = |word: &str| {
            let Some((at, origin)) = word.trim_end_matches('?').split_once('/') else {
                return Some(if word == "own" {
                    author
                } else {
                    Version::Settled
                });
            };
            let commit = Commit {
                at: at.parse().ok()?,
                origin: origin.parse().ok()?,
            };
            Some(if word.ends_with('?') {
                Version::AtOrAncient(commit)
            } else {
                Version::At(commit)
            })
        };
        let mut state = State {
            inserts: Vec::new(),
            ..State::new(Version::Settled, false)
        };
        for entry in text.split_terminator(';') {
            let mut words = entry.split(' ');
            let (kind, version) = (words.next()?, version(words.next()?)?);
            match (kind, words.next(), words.next()) {
                ("i", None, _) => state.inserts.push(version),
                ("b", None, _) => state.base = version,
                ("w", Some(column), None) => {
                    state.written.extend([(column.parse().ok()?, version)])
                }
                ("a", Some(column), Some(sum)) => state.added.extend([(
                    column.parse().ok()?,
                    Added {
                        first: version,
                        sum: sum.to_owned(),
                    },
                )]),
                _ => return None,
            }
        }
        Some(state)
    }
}

impl Display for Version {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Version::Own => out.write_str("own"),
            Version::At(Commit { at, origin }) => write!(out, "{at}/{origin}"),
            Version::AtOrAncient(Commit { at, origin }) => write!(out, "{at}/{origin}?"),
            Version::Settled => out.write_str("-"),
        }
    }
}

impl Display for State {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "b {};", self.base)?;
        self.inserts
            .iter()
            .try_for_each(|version| write!(out, "i {version};"))?;
        self.written
            .iter()
            .try_for_each(|(column, version)| write!(out, "w {version} {column};"))?;
        self.added
            .iter()
            .try_for_each(|(column, it)| write!(out, "a {} {column} {};", it.first, it.sum))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_state_gets_the_commit_of_its_transaction() {
        let at = |at| Version::At(Commit { at, origin: 2 });
        let mut state = State::new(at(-5), true);
        state.note_write(3);
        state.added.insert(
            4,
            Added {
                first: Version::Own,
                sum: "-1.50".to_owned(),
            },
        );
        let read = State::parse(&state.to_string(), at(9)).unwrap();
        assert_eq!([read.version_of(2), read.version_of(3)], [at(-5), at(9)]);
        assert_eq!(read.inserts, [at(-5)]);
        assert_eq!(
            read.added[&4],
            Added {
                first: at(9),
                sum: "-1.50".to_owned()
            }
        );
        assert_eq!(State::parse(&read.to_string(), at(11)), Some(read));
        let frozen = State::new(Version::AtOrAncient(Commit { at: 7, origin: 1 }), true);
        assert_eq!(State::parse(&frozen.to_string(), at(9)), Some(frozen));
    }
}
