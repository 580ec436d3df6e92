//! The messages that a sender adds to pglogical's stream, in its native protocol. Knows nothing of PostgreSQL.

use super::mark::Mark;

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

pub fn schema_version(version: &str) -> Vec<u8> {
    [SCHEMA_VERSION, version.as_bytes()].concat()
}

/// Like `SCHEMA_VERSION`. A table's name, a zero and a reason follow.
pub const UNREADABLE: &[u8] = b"R\0\0\0\0\x05\x01\0\x01\0A\0\0";

pub fn unreadable(table: &[u8], reason: &str) -> Vec<u8> {
    let reason = reason.replace(|letter: char| !letter.is_ascii(), "?");
    [UNREADABLE, table, b"\0", reason.as_bytes(), b"\0"].concat()
}

/// Like `SCHEMA_VERSION`. The prefix of a logical message, a zero and its content follow.
pub const LOGICAL_MESSAGE: &[u8] = b"R\0\0\0\0\x06\x01\0\x01\0A\0\0";

/// An `XLogData` message without a position, so that the subscriber confirms none for it.
pub fn data(parts: &[&[u8]]) -> Vec<u8> {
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
    data(&[b"R\0", &MARK_TABLE, b"\x05pgaa\0\x0cstream_mark\0", columns])
}

/// How the insert of a mark begins. Its two values follow.
pub const MARK: &[u8] = b"I\0\0\0\0\x01NT\0\x02";

pub fn insert_mark(mark: &Mark, skipped: Option<&[u8]>) -> Vec<u8> {
    let mut message = data(&[MARK]);
    push_value(&mut message, Some(mark.text().as_bytes()));
    push_value(&mut message, skipped);
    message
}

/// pglogical's messages that describe the table, and insert these names into it as a `text[]`.
pub fn truncate(names: &[Vec<u8>]) -> [Vec<u8>; 2] {
    let quoted = |name: &Vec<u8>| {
        let escaped = name.iter().flat_map(|byte| {
            b"\"\\"
                .contains(byte)
                .then_some(b'\\')
                .into_iter()
                .chain([*byte])
        });
        [b'"'].into_iter().chain(escaped).chain([b'"']).collect()
    };
    let elements: Vec<Vec<u8>> = names.iter().map(quoted).collect();
    let array = [b"{", &elements.join(&b',')[..], b"}"].concat();
    let table = b"\x05pgaa\0\x10stream_truncate\0A\0\x01C\0N\0\x07tables\0";
    insert_one(TRUNCATE_TABLE, table, &array)
}

/// The same for the positions of sequences.
pub fn sequences(positions: &[u8]) -> [Vec<u8>; 2] {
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

/// `BEGIN` and `COMMIT` of a transaction that ends at a position, and has no ID.
pub fn empty_transaction(end: u64, at: i64) -> (Vec<u8>, Vec<u8>) {
    let (end, at) = (end.to_be_bytes(), at.to_be_bytes());
    (
        data(&[b"B\0", &end, &at, &[0; 4]]),
        data(&[b"C\0", &end, &end, &at]),
    )
}

/// The position and time of a keepalive.
pub fn keepalive(message: &[u8]) -> Option<(u64, i64)> {
    let (position, rest) = message.strip_prefix(b"k")?.split_first_chunk()?;
    Some((
        u64::from_be_bytes(*position),
        i64::from_be_bytes(*rest.first_chunk()?),
    ))
}

/// The first message of a stream: how far its slot was confirmed. pglogical ignores this kind.
pub fn start(confirmed: u64) -> Vec<u8> {
    [&b"g"[..], &confirmed.to_be_bytes()].concat()
}

pub fn read_start(message: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(
        message.strip_prefix(b"g")?.try_into().ok()?,
    ))
}
