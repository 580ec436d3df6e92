//! Reads the messages of pglogical 2.4.2 (`pglogical_conflict.c`, `pglogical_apply.c`). Knows nothing of PostgreSQL.
//!
//! Texts are bytes in the database's encoding, and may be cut inside a character.

/// pglogical keeps this many bytes of a value that has more than 40.
const CUT_AT: usize = 35;

/// A report that begins with `CONFLICT:`.
#[derive(Debug, PartialEq, Eq)]
pub struct Report<'a> {
    /// `INSERT`, `UPDATE` or `DELETE`.
    pub action: &'a [u8],
    /// Qualified, and quoted where necessary.
    pub table: &'a [u8],
    /// The index by which a row was found; `None` if none was.
    pub found_by: Option<&'a [u8]>,
}

pub fn report(message: &[u8]) -> Option<Report<'_>> {
    let (action, rest) = split(message.strip_prefix(b"CONFLICT: remote ")?, " on relation ")?;
    let mut is_quoted = false;
    let (table, rest) = rest.split_at(rest.iter().position(|byte| {
        is_quoted ^= *byte == b'"';
        *byte == b' ' && !is_quoted
    })?);
    let index = |rest| Some(split_last(rest, "). Resolution: ")?.0);
    Some(Report {
        action,
        table,
        found_by: rest.strip_prefix(b" (local index ").and_then(index),
    })
}

/// The row in the detail of a change that has found none.
pub fn missing_row(detail: &[u8]) -> Option<&[u8]> {
    let (row, _) = split_last(detail.strip_prefix(b"remote tuple {")?, " in xact origin=")?;
    row.strip_suffix(b"*").unwrap_or(row).strip_suffix(b"}")
}

/// The values of `id[int4]:5 name[text]:Ann`, given its headers. Nothing is quoted, so a value may look like a header.
/// The reading is certain if the earliest and the latest possible places of all headers are the same.
pub fn values<'a>(row: &'a [u8], headers: &[Vec<u8>]) -> Option<Vec<&'a [u8]>> {
    let (first, others) = headers.split_first()?;
    let row = row.strip_prefix(first.as_slice())?;
    let others: Vec<_> = others.iter().map(|it| [b" ", &it[..]].concat()).collect();
    let (mut early, mut late) = (Vec::new(), Vec::new());
    let (mut tail, mut head) = (row, row);
    for (forward, backward) in others.iter().zip(others.iter().rev()) {
        let (value, rest) = split(tail, forward)?;
        early.push(value);
        tail = rest;
        let (rest, value) = split_last(head, backward)?;
        late.push(value);
        head = rest;
    }
    early.push(tail);
    late.push(head);
    early.iter().eq(late.iter().rev()).then_some(early)
}

/// The beginning of a value that was cut.
pub fn beginning(value: &[u8]) -> Option<&[u8]> {
    value.strip_suffix(b"...").filter(|it| it.len() == CUT_AT)
}

/// The part of a cut value that is the same in all time zones. A worker prints in the database's zone, and the agent
/// searches in UTC. In ranges, arrays and composite values a timestamp begins with a quote and its year.
pub fn before_timestamp<'a>(text: &'a [u8], type_name: &[u8]) -> &'a [u8] {
    if matches!(type_name, b"text" | b"varchar" | b"bpchar" | b"jsonb") {
        return text;
    }
    let mut pairs = text.windows(2);
    let quote = pairs.position(|pair| matches!(pair, [b'"', b'0'..=b'9']));
    quote.map_or(text, |quote| &text[..=quote])
}

/// What a worker is applying.
#[derive(Debug, PartialEq, Eq)]
pub struct Context<'a> {
    pub action: &'a [u8],
    /// As the provider calls it, unquoted.
    pub table: Option<&'a [u8]>,
    /// In the provider's WAL: the start of the commit record, or its end during the commit.
    pub lsn: u64,
    pub xid: u32,
}

/// pglogical's line is the last one: functions that it has called come before.
pub fn context(text: &[u8]) -> Option<Context<'_>> {
    let line = split_last(text, "\napply ").map(|(_, line)| line);
    let (what, commit) = split_last(line.or(text.strip_prefix(b"apply "))?, " in commit before ")?;
    let (high, rest) = split(commit, "/")?;
    let (low, rest) = split(rest, ", xid ")?;
    let number = |digits, radix| u32::from_str_radix(str::from_utf8(digits).ok()?, radix).ok();
    let named = split(what, " from remote relation ");
    Some(Context {
        action: named.map_or(what, |(action, _)| action),
        table: named.map(|(_, table)| table),
        lsn: u64::from(number(high, 16)?) << 32 | u64::from(number(low, 16)?),
        xid: number(split(rest, " ")?.0, 10)?,
    })
}

fn split(text: &[u8], at: impl AsRef<[u8]>) -> Option<(&[u8], &[u8])> {
    let at = at.as_ref();
    let place = text.windows(at.len()).position(|window| window == at)?;
    Some((&text[..place], &text[place + at.len()..]))
}

fn split_last(text: &[u8], at: impl AsRef<[u8]>) -> Option<(&[u8], &[u8])> {
    let at = at.as_ref();
    let place = text.windows(at.len()).rposition(|window| window == at)?;
    Some((&text[..place], &text[place + at.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_look_like_the_rest_of_the_message() {
        let message = br#"CONFLICT: remote INSERT on relation public."a (local index ""b" (local index x). y). Resolution: apply_remote."#;
        let expected = Report {
            action: b"INSERT",
            table: br#"public."a (local index ""b""#,
            found_by: Some(b"x). y"),
        };
        assert_eq!(report(message), Some(expected));
        let missing = b"CONFLICT: remote DELETE on relation s.t replica identity index (unknown) (tuple not found). Resolution: skip.";
        assert_eq!(report(missing).map(|it| it.found_by), Some(None));
        assert_eq!(report(b"CONFLICT: remote "), None);
    }

    #[test]
    fn a_row_that_can_be_read_in_two_ways_is_not_read() {
        let headers = [b"k[text]:".to_vec(), b"v[text]:".to_vec()];
        let detail = b"remote tuple {k[text]:a b v[text]:} in xact origin=}* in xact origin=3,";
        let read = missing_row(detail).and_then(|row| values(row, &headers));
        assert_eq!(read, Some(vec![&b"a b"[..], b"} in xact origin="]));
        for row in ["k[text]:a v[text]:b v[text]:c", "k[text]:a", "v[text]:", ""] {
            assert_eq!(values(row.as_bytes(), &headers), None, "{row}");
        }
    }

    #[test]
    fn a_cut_key_ends_before_its_first_timestamp() {
        let cut = br#"["2026-01-01 00:00:00+01","2026-01-..."#;
        let read = |type_name| beginning(cut).map(|text| before_timestamp(text, type_name).len());
        assert_eq!((read(b"tstzrange"), read(b"text")), (Some(2), Some(35)));
        assert_eq!(beginning(b"short..."), None);
    }

    #[test]
    fn the_context_is_that_of_the_last_line() {
        let text = b"PL/pgSQL function f()\napply UPDATE from remote relation s.a b in commit before 1/A, xid 7 committed at x";
        let expected = Context {
            action: b"UPDATE",
            table: Some(b"s.a b"),
            lsn: (1 << 32) + 10,
            xid: 7,
        };
        assert_eq!(context(text), Some(expected));
        assert_eq!(context(b"PL/pgSQL function f()"), None);
    }
}
