//! The texts that senders and workers exchange, and that workers write into the WAL. Knows nothing of PostgreSQL.
//!
//! They are hexadecimal numbers, in sections that `;` separates. Other readers of the WAL expect text.

use std::collections::BTreeSet;
use std::ffi::CStr;
use std::fmt::Write;

/// One node with one data epoch: the digits of its name in pglogical.
pub type Node = u32;

/// The prefixes of logical messages. A [`Receipt`]:
pub const RECEIPT: &CStr = c"pgaa.receipt";
/// An [`Admission`], which a transaction logs just before it commits.
pub const ADMISSION: &CStr = c"pgaa.admission";
/// The rows that an agent of 0.2.0 has queued in place of a transaction.
pub const SKIPPED: &CStr = c"pgaa.skipped";
/// An apply worker begins to write what each node writes by itself, such as the effects of a user's trigger. That isn't relayed.
pub const TRIGGER_BEGIN: &CStr = c"pgaa.trigger_begin";
pub const TRIGGER_END: &CStr = c"pgaa.trigger_end";

/// The version of the marks, with which a request begins.
const VERSION: &str = "1";

/// A transaction in its author's WAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Authorship {
    pub commit_lsn: u64,
    pub xid: u32,
}

/// A mark carries an [`Admission`] in its list of positions, under this node number.
const NO_NODE: Node = 0;

/// The lease under which a transaction has committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admission {
    /// The number of the home.
    pub home: u64,
    /// The key of its entry in `pgaa.undo_log`. A commit of 0.6.0 has other numbers here, which name no term.
    pub term: u64,
    pub ticket: u64,
}

impl Admission {
    pub fn numbers(self) -> [u64; 3] {
        [self.home, self.term, self.ticket]
    }

    fn of_numbers(numbers: Vec<u64>) -> Option<Admission> {
        let [home, term, ticket] = numbers.try_into().ok()?;
        Some(Admission { home, term, ticket })
    }

    pub fn text(self) -> String {
        let mut text = String::new();
        print_numbers(&mut text, self.numbers());
        text
    }

    pub fn parse(text: &str) -> Option<Admission> {
        Admission::of_numbers(parse_numbers(text)?)
    }
}

/// The metadata that a transaction's author sends with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provenance {
    pub authorship: Authorship,
    /// The latest commit time of each other node that it had applied.
    pub seen: Vec<(Node, i64)>,
    /// How far it had applied them, where its sender knows that.
    pub positions: Vec<(Node, u64)>,
    pub admission: Option<Admission>,
}

/// A node's note in its own WAL that it has applied a transaction. It can relay those that have one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    pub author: Node,
    /// The author's position before it.
    pub previous: u64,
    pub provenance: Option<Provenance>,
}

/// Where a relayed transaction is in its author's WAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Relayed {
    pub author: Node,
    pub previous: u64,
    pub end: u64,
}

/// The first message of each transaction in a stream.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mark {
    /// The provider's position after this transaction.
    pub reached: u64,
    /// The positions of other nodes that must be applied first.
    pub after: Vec<(Node, u64)>,
    /// `None` in a transaction without rows, and if the author's module is too old.
    pub provenance: Option<Provenance>,
    pub relayed: Option<Relayed>,
}

fn print_numbers(text: &mut String, numbers: impl IntoIterator<Item = u64>) {
    for number in numbers {
        let _ = write!(text, "{number:x} ");
    }
}

fn parse_numbers(section: &str) -> Option<Vec<u64>> {
    let words = section.split_ascii_whitespace();
    words
        .map(|word| u64::from_str_radix(word, 16).ok())
        .collect()
}

fn parse_pairs(numbers: &[u64]) -> Option<Vec<(Node, u64)>> {
    let pair = |pair: &[u64]| Some((Node::try_from(*pair.first()?).ok()?, *pair.get(1)?));
    numbers.chunks(2).map(pair).collect()
}

fn print_provenance(text: &mut String, provenance: Option<&Provenance>) {
    if let Some(Provenance {
        authorship,
        seen,
        positions,
        admission,
    }) = provenance
    {
        print_numbers(text, [authorship.commit_lsn, authorship.xid.into()]);
        print_numbers(
            text,
            seen.iter()
                .flat_map(|(node, at)| [u64::from(*node), at.cast_unsigned()]),
        );
        // The module of 0.2.0 reads only the first pair of each node, and relays all.
        print_numbers(
            text,
            positions
                .iter()
                .flat_map(|(node, position)| [u64::from(*node), *position]),
        );
        let numbers = admission.iter().flat_map(|it| it.numbers());
        print_numbers(text, numbers.flat_map(|it| [NO_NODE.into(), it]));
    }
}

/// The outer `None` stands for a malformed section.
fn parse_provenance(section: &str) -> Option<Option<Provenance>> {
    let numbers = parse_numbers(section)?;
    let [commit_lsn, xid, seen @ ..] = numbers.as_slice() else {
        return numbers.is_empty().then_some(None);
    };
    let mut nodes = BTreeSet::new();
    let mut pairs = parse_pairs(seen)?;
    let admission = pairs.extract_if(.., |(node, _)| *node == NO_NODE);
    let admission = Admission::of_numbers(admission.map(|it| it.1).collect());
    let (seen, positions): (Vec<_>, _) =
        pairs.into_iter().partition(|(node, _)| nodes.insert(*node));
    Some(Some(Provenance {
        authorship: Authorship {
            commit_lsn: *commit_lsn,
            xid: u32::try_from(*xid).ok()?,
        },
        seen: seen
            .into_iter()
            .map(|(node, at)| (node, at.cast_signed()))
            .collect(),
        positions,
        admission,
    }))
}

impl Mark {
    /// It ends in `;` unless it is relayed, which `pgaa.receive_mark()` relies on.
    pub fn text(&self) -> String {
        let mut text = String::with_capacity(128);
        print_numbers(&mut text, [self.reached]);
        print_numbers(
            &mut text,
            self.after
                .iter()
                .flat_map(|(node, at)| [u64::from(*node), *at]),
        );
        text.push(';');
        print_provenance(&mut text, self.provenance.as_ref());
        text.push(';');
        if let Some(Relayed {
            author,
            previous,
            end,
        }) = self.relayed
        {
            print_numbers(&mut text, [author.into(), previous, end]);
        }
        text
    }

    pub fn parse(text: &str) -> Option<Mark> {
        let (head, rest) = text.split_once(';')?;
        let (provenance, relayed) = rest.split_once(';')?;
        let head = parse_numbers(head)?;
        let (reached, after) = head.split_first()?;
        let relayed = match *parse_numbers(relayed)? {
            [] => None,
            [author, previous, end] => Some(Relayed {
                author: Node::try_from(author).ok()?,
                previous,
                end,
            }),
            _ => return None,
        };
        Some(Mark {
            reached: *reached,
            after: parse_pairs(after)?,
            provenance: parse_provenance(provenance)?,
            relayed,
        })
    }
}

impl Receipt {
    pub fn text(&self) -> String {
        let mut text = String::with_capacity(128);
        print_numbers(&mut text, [self.author.into(), self.previous]);
        text.push(';');
        print_provenance(&mut text, self.provenance.as_ref());
        text
    }

    pub fn parse(text: &str) -> Option<Receipt> {
        let (head, provenance) = text.split_once(';')?;
        let (author, previous) = *parse_pairs(&parse_numbers(head)?)?.first()?;
        Some(Receipt {
            author,
            previous,
            provenance: parse_provenance(provenance)?,
        })
    }
}

/// The value that [`parse_request`] reads.
pub fn format_request(authors: impl Iterator<Item = (Node, u64)>) -> String {
    authors.fold(VERSION.to_owned(), |text, (node, position)| {
        format!("{text},{node:08x}.{position:x}")
    })
}

/// Reads the parameter `pgaa.stream` of a subscriber: the authors to relay, each with the position that it has of them.
pub fn parse_request(text: &str) -> Option<Vec<(Node, u64)>> {
    let (version, authors) = text.split_once(',').unwrap_or((text, ""));
    (version == VERSION).then(|| parse_pairs(&parse_numbers(&authors.replace([',', '.'], " "))?))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_and_receipts_survive_their_text() {
        let provenance = Some(Provenance {
            authorship: Authorship {
                commit_lsn: u64::MAX,
                xid: 7,
            },
            seen: vec![(1, -5), (u32::MAX, 1 << 50)],
            positions: vec![(1, 77)],
            admission: Admission::parse("ffffffffffffffff 3 2 "),
        });
        let relayed = Mark {
            reached: 9,
            after: vec![(3, 4)],
            provenance: provenance.clone(),
            relayed: Some(Relayed {
                author: 2,
                previous: 0,
                end: 8,
            }),
        };
        for mark in [Mark::default(), relayed] {
            assert_eq!(mark.text().ends_with(';'), mark.relayed.is_none());
            assert_eq!(Mark::parse(&mark.text()), Some(mark));
        }
        let receipt = Receipt {
            author: 2,
            previous: 5,
            provenance,
        };
        assert_eq!(Receipt::parse(&receipt.text()), Some(receipt));
    }

    #[test]
    fn malformed_texts_are_refused() {
        for text in ["", ";;", "1 2;;", "1;2;", "1;;2", "x;;", "1 100000000 2;;"] {
            assert_eq!(Mark::parse(text), None, "{text}");
        }
        assert_eq!(parse_request("1"), Some(vec![]));
        assert_eq!(parse_request("1,0a.1F,b.0"), Some(vec![(10, 31), (11, 0)]));
        assert_eq!(parse_request("2"), None);
    }
}
