//! The messages that a sender adds to pglogical's stream, in its native protocol. Knows nothing of PostgreSQL.

use super::mark::Mark;
use std::ffi::CStr;
use std::ops::Range;

/// Where pglogical's message begins in one of the kind `XLogData`.
pub const PAYLOAD: usize = 25;

/// Stands for `pgaa.stream_mark`. No table has this OID.
const MARK_TABLE: [u8; 4] = 1_u32.to_be_bytes();

/// The same for `pgaa.stream_truncate`.
const TRUNCATE_TABLE: [u8; 4] = 2_u32.to_be_bytes();

/// The same for `pgaa.stream_sequence`.
const SEQUENCE_TABLE: [u8; 4] = 4_u32.to_be_bytes();

/// Describes a table without a name or columns. pglogical ignores the version that follows.
pub const SCHEMA_VERSION: &[u8] = b"R\0\0\0\0\x03\x01\0\x01\0A\0\0";

/// The number of that table.
pub const VERSION_TABLE: u32 = 3;

pub fn schema_version(version: &str) -> Vec<u8> {
    [SCHEMA_VERSION, version.as_bytes()].concat()
}

/// Like `SCHEMA_VERSION`. A table's name, a zero and a reason follow.
pub const UNREADABLE: &[u8] = b"R\0\0\0\0\x05\x01\0\x01\0A\0\0";

pub fn unreadable_message(table: &[u8], reason: &str) -> Vec<u8> {
    let reason = reason.replace(|letter: char| !letter.is_ascii(), "?");
    [UNREADABLE, table, b"\0", reason.as_bytes(), b"\0"].concat()
}

/// Like `SCHEMA_VERSION`. The prefix of a logical message, a zero and its content follow.
pub const LOGICAL_MESSAGE: &[u8] = b"R\0\0\0\0\x06\x01\0\x01\0A\0\0";

/// An `XLogData` message without a position, so that the subscriber confirms none for it.
pub fn data_message(parts: &[&[u8]]) -> Vec<u8> {
    let mut message =
        Vec::with_capacity(PAYLOAD + parts.iter().map(|part| part.len()).sum::<usize>());
    message.push(b'w');
    message.resize(PAYLOAD, 0);
    parts
        .iter()
        .for_each(|part| message.extend_from_slice(part));
    message
}

/// Describes the table. Each name has its length, and ends in a zero.
pub fn mark_table() -> Vec<u8> {
    let columns = b"A\0\x02C\0N\0\x05mark\0C\0N\0\x08skipped\0";
    data_message(&[b"R\0", &MARK_TABLE, b"\x05pgaa\0\x0cstream_mark\0", columns])
}

/// How the insert of a mark begins. Its two values follow.
pub const MARK: &[u8] = b"I\0\0\0\0\x01NT\0\x02";

pub fn insert_mark(mark: &Mark, skipped: Option<&[u8]>) -> Vec<u8> {
    let mut message = data_message(&[MARK]);
    push_value(&mut message, Some(mark.text().as_bytes()));
    push_value(&mut message, skipped);
    message
}

/// Reads what follows [`MARK`].
pub fn read_mark(values: &[u8]) -> Option<Mark> {
    Mark::parse(
        CStr::from_bytes_until_nul(values.get(5..)?)
            .ok()?
            .to_str()
            .ok()?,
    )
}

/// pglogical's messages that describe the table, and insert these names into it as a `text[]`.
pub fn truncate_messages(names: &[Vec<u8>]) -> [Vec<u8>; 2] {
    let quoted = |name: &Vec<u8>| {
        let escaped = name.iter().flat_map(|byte| {
            b"\"\\"
                .contains(byte)
                .then_some(b'\\')
                .into_iter()
                .chain([*byte])
        });
        let quote = *b"\"";
        quote.into_iter().chain(escaped).chain(quote).collect()
    };
    let elements: Vec<Vec<u8>> = names.iter().map(quoted).collect();
    let array = [b"{", &elements.join(&b',')[..], b"}"].concat();
    let table = b"\x05pgaa\0\x10stream_truncate\0A\0\x01C\0N\0\x07tables\0";
    insert_one(TRUNCATE_TABLE, table, &array)
}

/// The same for the positions of sequences.
pub fn sequence_messages(positions: &[u8]) -> [Vec<u8>; 2] {
    let table = b"\x05pgaa\0\x10stream_sequence\0A\0\x01C\0N\0\x0apositions\0";
    insert_one(SEQUENCE_TABLE, table, positions)
}

fn insert_one(number: [u8; 4], table: &[u8], value: &[u8]) -> [Vec<u8>; 2] {
    let mut insert = [b"I\0", &number[..], b"NT\0\x01"].concat();
    push_value(&mut insert, Some(value));
    [[b"R\0", &number[..], table].concat(), insert]
}

fn push_value(message: &mut Vec<u8>, value: Option<&[u8]>) {
    let Some(text) = value else {
        return message.push(b'n');
    };
    message.push(b't');
    message.extend((text.len() as u32 + 1).to_be_bytes());
    message.extend_from_slice(text);
    message.push(0);
}

/// pglogical's `BEGIN` and `COMMIT` of the transaction with this commit record.
pub fn begin_and_commit(record: Range<u64>, at: i64, xid: u32) -> [Vec<u8>; 2] {
    let (start, end, at) = (
        record.start.to_be_bytes(),
        record.end.to_be_bytes(),
        at.to_be_bytes(),
    );
    [
        [&b"B\0"[..], &start, &at, &xid.to_be_bytes()].concat(),
        [&b"C\0"[..], &start, &end, &at].concat(),
    ]
}

/// The position and time of a keepalive.
pub fn parse_keepalive(message: &[u8]) -> Option<(u64, i64)> {
    let (position, rest) = message.strip_prefix(b"k")?.split_first_chunk()?;
    Some((
        u64::from_be_bytes(*position),
        i64::from_be_bytes(*rest.first_chunk()?),
    ))
}

/// The first message of a stream: how far its slot was confirmed. pglogical ignores this kind.
pub fn start_message(confirmed: u64) -> Vec<u8> {
    [&b"g"[..], &confirmed.to_be_bytes()].concat()
}

pub fn read_start(message: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(
        message.strip_prefix(b"g")?.try_into().ok()?,
    ))
}

/// Begins the message with which a receiver ends its worker. The reason follows.
pub const FAILURE: &[u8] = b"x";

/// pglogical's part of an `XLogData` message; empty for other kinds.
pub fn payload(message: &[u8]) -> &[u8] {
    message
        .strip_prefix(b"w")
        .and_then(|it| it.get(PAYLOAD - 1..))
        .unwrap_or_default()
}

/// The 64-bit number at an offset, or 0.
pub fn number_at(message: &[u8], offset: usize) -> u64 {
    message
        .get(offset..)
        .and_then(<[u8]>::first_chunk)
        .map_or(0, |it| u64::from_be_bytes(*it))
}

/// Where the change of an `XLogData` message is in the provider's WAL, or 0.
pub fn position_of(message: &[u8]) -> u64 {
    number_at(message, 1)
}

/// The same, unless the message only describes a table, or has no position.
pub fn change_position(message: &[u8]) -> Option<u64> {
    let is_change =
        !payload(message).is_empty() && !matches!(Subject::of(message), Subject::Description(_));
    Some(position_of(message)).filter(|position| is_change && *position > 0)
}

/// A message's relation to the table with this number.
#[derive(Debug, PartialEq, Eq)]
pub enum Subject {
    Description(u32),
    Row(u32),
    Other,
}

impl Subject {
    pub fn of(message: &[u8]) -> Subject {
        let payload = payload(message);
        let Some([kind, _flags, table @ ..]) = payload.first_chunk::<6>() else {
            return Subject::Other;
        };
        match kind {
            b'I' | b'U' | b'D' => Subject::Row(u32::from_be_bytes(*table)),
            b'R' if !payload.starts_with(UNREADABLE) && !payload.starts_with(LOGICAL_MESSAGE) => {
                Subject::Description(u32::from_be_bytes(*table))
            }
            _ => Subject::Other,
        }
    }
}

/// Appends a message of PostgreSQL's protocol.
pub fn push_message(output: &mut Vec<u8>, kind: u8, content: &[u8]) {
    output.push(kind);
    output.extend((content.len() as u32 + 4).to_be_bytes());
    output.extend_from_slice(content);
}

pub fn push_copy_data(output: &mut Vec<u8>, message: &[u8]) {
    push_message(output, b'd', message);
}

/// Takes the kind and the content of the first such message, if it is complete.
pub fn split_message<'a>(input: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let ([kind, length @ ..], rest) = input.split_first_chunk::<5>()?;
    let (content, rest) =
        rest.split_at_checked((u32::from_be_bytes(*length) as usize).checked_sub(4)?)?;
    *input = rest;
    Some((*kind, content))
}

/// The messages about a transaction that travels while it runs, with its ID. Only receivers get them.
#[derive(Debug)]
pub enum Running {
    /// Some of its changes follow, up to `Pause`.
    Resume(u32),
    /// Has the position at which another connection can resume the transaction, or 0.
    Pause(u64),
    /// The transaction's changes from this position on were rolled back to a savepoint.
    Undo(u32, u64),
    Abort(u32),
    /// Stands for all its changes, between its `BEGIN` and `COMMIT`.
    Changes(u32),
}

impl Running {
    pub const RESUME: u8 = b'(';
    pub const PAUSE: u8 = b')';

    pub fn payload(self) -> Vec<u8> {
        let (kind, xid, position) = match self {
            Running::Resume(xid) => (Running::RESUME, xid, 0),
            Running::Pause(position) => (Running::PAUSE, 0, position),
            Running::Undo(xid, position) => (b'<', xid, position),
            Running::Abort(xid) => (b'!', xid, 0),
            Running::Changes(xid) => (b'*', xid, 0),
        };
        [
            &[kind][..],
            &u64::from(xid).to_be_bytes(),
            &position.to_be_bytes(),
        ]
        .concat()
    }

    pub fn parse(payload: &[u8]) -> Option<Running> {
        let xid = number_at(payload, 1) as u32;
        Some(match *payload.first()? {
            Running::RESUME => Running::Resume(xid),
            Running::PAUSE => Running::Pause(number_at(payload, 9)),
            b'<' => Running::Undo(xid, number_at(payload, 9)),
            b'!' => Running::Abort(xid),
            b'*' => Running::Changes(xid),
            _ => return None,
        })
    }
}

/// The parts of a running transaction that a receiver has from an earlier connection.
#[derive(Debug, PartialEq, Eq)]
pub struct KeptParts {
    pub xid: u32,
    /// From its first change to the record at which the sender resumes.
    pub positions: Range<u64>,
}

impl KeptParts {
    /// The value of `pgaa.parts`, by which a receiver asks for parts.
    pub fn format_request(kept: &[KeptParts]) -> String {
        let entry =
            |it: &KeptParts| format!(",{}:{}:{}", it.xid, it.positions.start, it.positions.end);
        std::iter::once("1".to_owned())
            .chain(kept.iter().map(entry))
            .collect()
    }

    pub fn parse_request(request: &[u8]) -> Option<Vec<KeptParts>> {
        let mut entries = str::from_utf8(request).ok()?.split(',');
        entries.next().filter(|version| *version == "1")?;
        let parse = |entry: &str| {
            let (xid, positions) = entry.split_once(':')?;
            let (start, end) = positions.split_once(':')?;
            Some(KeptParts {
                xid: xid.parse().ok()?,
                positions: start.parse().ok()?..end.parse().ok()?,
            })
        };
        entries.map(parse).collect()
    }
}

/// The confirmation that a provider's commits wait for. pglogical ignores this kind of message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfirmationLevel {
    Nothing,
    Stored,
    /// The same, but some sessions use `synchronous_commit = remote_apply`.
    SometimesApplied,
    Applied,
}

impl ConfirmationLevel {
    pub fn message(self) -> Vec<u8> {
        vec![b'm', self as u8]
    }

    pub fn parse(message: &[u8]) -> Option<ConfirmationLevel> {
        Some(match message.strip_prefix(b"m")? {
            [0] => ConfirmationLevel::Nothing,
            [1] => ConfirmationLevel::Stored,
            [2] => ConfirmationLevel::SometimesApplied,
            _ => ConfirmationLevel::Applied,
        })
    }
}
