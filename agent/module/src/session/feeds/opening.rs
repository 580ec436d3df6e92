//! Parses a consumer's request, and the answer of `pgaa.open_feed()`. Knows nothing of PostgreSQL.

use super::LSN_BITS;
use std::collections::{BTreeMap, BTreeSet};

/// Where and how a stream starts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Opening {
    pub term: u64,
    /// `None` for a subscription's table synchronisation slot, whose positions are shifted but not recorded.
    pub feed: Option<i64>,
    /// Names the stream in the messages that resend rows.
    pub stream: u64,
    pub start: u64,
    pub recorded: u64,
    pub is_start_confirmed: bool,
    /// How far the consumer has the transactions of each origin.
    pub received: BTreeMap<u16, u64>,
    /// The commit time of each late commit that this node has undone, and that of the undo.
    pub undone: BTreeMap<i64, i64>,
    /// The rows of each table that the consumer may have before they are inserted here.
    pub doubtful: BTreeMap<u32, Keys>,
    /// Encoded messages that delete and withhold the consumer's rows that could collide with the backlog.
    pub outdated: Vec<Vec<u8>>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Keys {
    pub columns: Vec<i16>,
    pub hashes: BTreeSet<u64>,
}

/// The position in `START_REPLICATION`. No other word before it has a slash.
pub fn requested_position(command: &[u8]) -> Option<u64> {
    let command = String::from_utf8_lossy(command);
    let (before, after) = command.split_once('/')?;
    let is_delimiter = |it: char| !it.is_ascii_hexdigit();
    let [high, low] = [
        before.rsplit(is_delimiter).next()?,
        after.split(is_delimiter).next()?,
    ];
    Some(u64::from_str_radix(high, 16).ok()? << 32 | u64::from_str_radix(low, 16).ok()?)
}

pub fn parse_numbers(line: &str) -> Option<Vec<u64>> {
    let parse = |word: &str| word.parse().ok().map(i64::cast_unsigned);
    line.split_ascii_whitespace().map(parse).collect()
}

/// An `x`, and hexadecimal digits.
fn parse_message(line: &str) -> Option<Vec<u8>> {
    let byte = |index| u8::from_str_radix(line.get(index..index + 2)?, 16).ok();
    (1..line.len()).step_by(2).map(byte).collect()
}

impl Opening {
    pub fn parse(answer: &str, requested: u64) -> Option<Opening> {
        let (messages, lines): (Vec<_>, Vec<_>) =
            answer.lines().partition(|it| it.starts_with('x'));
        let lines: Vec<_> = lines
            .into_iter()
            .map(parse_numbers)
            .collect::<Option<_>>()?;
        let (first, rest) = lines.split_first()?;
        let [term, feed, stream, start, recorded, is_start_confirmed] = first[..] else {
            return Some(Opening {
                term: *first.first()?,
                start: requested % (1 << LSN_BITS),
                recorded: u64::MAX,
                ..Opening::default()
            });
        };
        let keys = |line: &Vec<u64>| {
            let ([table, count], rest) = line.split_first_chunk()?;
            let (columns, hashes) = rest.split_at_checked(*count as usize)?;
            let keys = Keys {
                columns: columns.iter().map(|it| *it as i16).collect(),
                hashes: hashes.iter().copied().collect(),
            };
            Some((*table as u32, keys))
        };
        let pairs = |index| {
            rest.get(index)
                .into_iter()
                .flat_map(|line: &Vec<u64>| line.as_chunks().0)
        };
        Some(Opening {
            term,
            feed: Some(feed.cast_signed()),
            stream,
            start,
            recorded,
            is_start_confirmed: is_start_confirmed != 0,
            received: pairs(0)
                .map(|[origin, until]| (*origin as u16, *until))
                .collect(),
            undone: pairs(1)
                .map(|[late, undo]| (late.cast_signed(), undo.cast_signed()))
                .collect(),
            doubtful: rest.iter().skip(2).map(keys).collect::<Option<_>>()?,
            outdated: messages
                .into_iter()
                .map(parse_message)
                .collect::<Option<_>>()?,
        })
    }

    /// The difference between the consumer's positions and this node's LSNs.
    pub fn shift(&self) -> u64 {
        self.term << LSN_BITS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_is_found_among_names_and_options() {
        for (command, position) in [
            (r#"START_REPLICATION SLOT "a1" LOGICAL 0/0"#, 0),
            (
                "START_REPLICATION SLOT f LOGICAL 10000/a0(x 'b/c')",
                1 << 48 | 0xa0,
            ),
        ] {
            assert_eq!(requested_position(command.as_bytes()), Some(position));
        }
    }

    #[test]
    fn an_answer_may_lack_origins_and_keys() {
        let opening =
            Opening::parse("2 -7 5 100 120 1\n\n\n9 2 1 3 -1\nx0aff", 0).unwrap_or_default();
        assert_eq!(
            (opening.feed, opening.start, opening.received.len()),
            (Some(-7), 100, 0)
        );
        assert_eq!(opening.outdated, [[10, 255]]);
        let keys = &opening.doubtful[&9];
        assert_eq!(
            (&keys.columns[..], keys.hashes.first()),
            (&[1, 3][..], Some(&u64::MAX))
        );
        let copying = Opening::parse("3", 3 << 48 | 77).unwrap_or_default();
        assert_eq!(
            (copying.feed, copying.shift(), copying.start),
            (None, 3 << 48, 77)
        );
    }
}
