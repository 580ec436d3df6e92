//! The messages that a sender adds to pglogical's stream, in its native protocol. Knows nothing of PostgreSQL.

use crate::order::mark::Mark;

/// Where pglogical's message begins in one of the kind `XLogData`.
pub const PAYLOAD: usize = 25;

/// Stands for `pgaa.stream_mark`. No table has this OID.
const MARK_TABLE: [u8; 4] = 1_u32.to_be_bytes();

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

pub fn insert_mark(mark: &Mark, skipped: Option<&[u8]>) -> Vec<u8> {
    let mut message = data(&[b"I\0", &MARK_TABLE, b"NT\0\x02"]);
    for value in [Some(mark.text().as_bytes()), skipped] {
        let Some(text) = value else {
            message.push(b'n');
            continue;
        };
        message.push(b't');
        message.extend((text.len() as u32 + 1).to_be_bytes());
        message.extend_from_slice(text);
        message.push(0);
    }
    message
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
